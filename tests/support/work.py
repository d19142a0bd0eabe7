"""Measure the work of a block in function calls and memory, which do not depend on CPU load."""

import sys
import tracemalloc
from contextlib import contextmanager
from dataclasses import dataclass


@dataclass
class Work:
    calls: int = 0
    """Calls of Python and built-in functions."""
    peak_bytes: int = 0
    """Peak of the memory that the block allocated, including inside C extensions."""


@contextmanager
def measure_work():
    work, former = Work(), sys.getprofile()

    def count(_frame, event, _argument):
        work.calls += event in {"call", "c_call"}

    tracemalloc.start()
    sys.setprofile(count)
    try:
        yield work
    finally:
        sys.setprofile(former)
        work.peak_bytes = tracemalloc.get_traced_memory()[1]
        tracemalloc.stop()


@contextmanager
def counting_calls():
    """Yield a function that returns the number of Python calls in the block so far."""
    calls, former = 0, sys.getprofile()

    def count(_frame, event, _argument):
        nonlocal calls
        calls += event == "call"

    sys.setprofile(count)
    try:
        yield lambda: calls
    finally:
        sys.setprofile(former)
