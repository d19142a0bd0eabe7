"""The JSON formats that the API shares with diagnosis and the file commands. No I/O."""

from typing import Any

Json = dict[str, Any]
"""A decoded JSON object."""
