"""The JSON formats that the API and the file commands share. No I/O."""

from typing import Any

Json = dict[str, Any]
"""A decoded JSON object."""
