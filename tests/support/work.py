"""Measure or limit the work of a block in calls, memory and CPU time, which waiting cannot add."""

import gc
import signal
import sys
import tracemalloc
from contextlib import contextmanager
from dataclasses import dataclass

import pytest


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
def own_calls(events=frozenset({"call", "c_call"})):
    """Count the calls that the block itself makes, for comparisons of small numbers.

    A profiler also counts the garbage collector's callbacks and finalizers, and the calls of other
    threads, such as that of xdist.
    """
    work, former, was_collecting = Work(), sys.getprofile(), gc.isenabled()

    def count(_frame, event, _argument):
        work.calls += event in events

    gc.disable()
    sys.setprofile(count)
    try:
        yield work
    finally:
        sys.setprofile(former)
        if was_collecting:
            gc.enable()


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


@contextmanager
def cpu_limit(seconds):
    """Fail a block, or a decorated test, once the process has spent ``seconds`` of CPU time in it.

    Unlike a timeout, this limit does not count the time that other processes have the CPU.
    """

    def fail(_signal, _frame):
        pytest.fail(f"the work took more than {seconds} s of CPU time")

    former = signal.signal(signal.SIGPROF, fail)
    signal.setitimer(signal.ITIMER_PROF, seconds)
    try:
        yield
    finally:
        signal.setitimer(signal.ITIMER_PROF, 0)
        signal.signal(signal.SIGPROF, former)
