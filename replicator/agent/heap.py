"""Garbage collector thresholds and heap trimming for the agent process.

These settings are process-wide, so only the command that runs an agent applies them.
"""

from __future__ import annotations

import asyncio
import ctypes

COLLECT_AFTER = (10_000, 100, 50)
"""Thresholds for the cyclic garbage collector.

Full collections are rare because an agent holds hundreds of thousands of small acyclic objects.
Young collections stay frequent because asyncio leaves a reference cycle for each connection.
"""
TRIM_SECONDS = 10.0


def keep_trimmed() -> None:
    """Periodically return free heap pages to the OS while the event loop runs.

    By default glibc releases only the top of its heap. Closed links (600 KiB of TLS and deflate
    buffers each) and large transfers fragment it. With other C libraries this function does
    nothing.
    """
    trim, loop = getattr(ctypes.CDLL(None), "malloc_trim", None), asyncio.get_running_loop()
    if trim is None:
        return

    def again() -> None:
        trim(ctypes.c_size_t(0))
        loop.call_later(TRIM_SECONDS, again)

    again()
