"""Summarizes the status of local agents. No I/O.

A *reading* holds every region's ``/v1/status`` response at one time.
"""

from collections.abc import Mapping
from typing import Any

type Reading = Mapping[str, Mapping[str, Any]]


def linked(reading: Reading) -> int:
    """Count the regions that are ready and connected to all their peers."""
    return sum(
        status["agent"]["ready"] and all(peer["state"] == "connected" for peer in status["peers"])
        for status in reading.values()
    )


def complete(reading: Reading, services: int) -> int:
    """Count the regions that have ``services`` services of every region, including their own."""
    stocked = (
        {row["cluster"] for row in status["clusters"] if row["services"] >= services}
        for status in reading.values()
    )
    return sum(origins >= reading.keys() for origins in stocked)
