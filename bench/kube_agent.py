"""Runs the agent as in a pod: ``python bench/kube_agent.py DIR agent --config CONFIG``.

DIR replaces the pod's service account directory. SIGUSR1 starts measuring the CPU time of event
loop steps. SIGUSR2 stops and writes the longest, in milliseconds, to a file in DIR. Each signal
in ``RELISTS`` makes the agent list all resources now, and then create a file in DIR.

Probes open no socket. They are accepted, except where DIR has a file with a dark address prefix.
"""

import asyncio
import signal
import sys
from asyncio import Handle
from functools import partial
from pathlib import Path
from time import thread_time
from typing import Any

import replicator
from clusters.kubernetes import kubeconfig
from clusters.kubernetes.list_watch import ListWatch
from clusters.kubernetes.reflector import Reflector
from clusters.runtime.clock import Deadline
from replicator.cli.main import main
from replicator.daemon import surroundings
from replicator.failover.probing.result import Result

LONGEST_STEP = "longest-step"
DARK = "dark"
PACKAGE = "package"
"""The file that names the directory from which the agent imported its code."""
RELISTED = "relisted"
RELISTS = {"periodic": signal.SIGURG, "full": signal.SIGWINCH}
"""A periodic relist skips known resourceVersions. A full one, as after lost events, does not."""
_ROUND_TRIP_SECONDS = 0.08


async def _dial(dark: Path, address: str, _: int, seconds: float) -> tuple[Result, float]:
    is_lost = address.startswith(_prefixes(dark))
    await asyncio.sleep(delay := seconds if is_lost else _ROUND_TRIP_SECONDS)
    return Result.TIMEOUT if is_lost else Result.ACCEPTED, delay


def _prefixes(file: Path) -> tuple[str, ...]:
    return tuple(file.read_text(encoding="ascii").split()) if file.exists() else ()


def _time_steps(file: Path) -> None:
    plain, longest = Handle._run, 0.0  # noqa: SLF001 - asyncio times steps only in slow debug mode

    def timed(handle: Handle) -> None:
        nonlocal longest
        began = thread_time()
        plain(handle)
        longest = max(longest, thread_time() - began)

    def end(*_: object) -> None:
        Handle._run = plain  # type: ignore[method-assign]  # noqa: SLF001 - as above
        file.write_text(f"{1e3 * longest:.1f}", encoding="ascii")

    Handle._run = timed  # type: ignore[method-assign,assignment]  # noqa: SLF001 - as above
    signal.signal(signal.SIGUSR2, end)


def _relist_on_signals(done: Path) -> None:
    plain, watches = Reflector._read, dict[ListWatch, Deadline]()  # noqa: SLF001 - no setting does this

    def read(reflector: Reflector, *arguments: Any) -> Any:  # noqa: ANN401 - passed through
        watches[reflector.machine] = arguments[-1]
        return plain(reflector, *arguments)

    async def relist(due: str) -> None:
        for machine, deadline in watches.items():
            setattr(machine, due, 0.0)
            deadline.move(0.0)
        count = len(watches)
        watches.clear()
        while len(watches) < count:  # noqa: ASYNC110 - the agent has no event for this
            await asyncio.sleep(0.05)
        await asyncio.to_thread(done.touch)

    def begin(number: int, _: object) -> None:
        due = "_audit_at" if number == RELISTS["periodic"] else "_relist_at"
        asyncio.run_coroutine_threadsafe(relist(due), asyncio.get_running_loop())

    Reflector._read = read  # type: ignore[method-assign,assignment]  # noqa: SLF001 - as above
    for number in RELISTS.values():
        signal.signal(number, begin)


if __name__ == "__main__":
    folder = Path(sys.argv.pop(1))
    kubeconfig._ACCOUNT = folder  # noqa: SLF001 - only root can write to the real path
    surroundings.PRODUCTION = surroundings.Surroundings(dial=partial(_dial, folder / DARK))
    (folder / PACKAGE).write_text(replicator.__path__[0], encoding="utf-8")
    signal.signal(signal.SIGUSR1, lambda *_: _time_steps(folder / LONGEST_STEP))
    _relist_on_signals(folder / RELISTED)
    sys.exit(main())
