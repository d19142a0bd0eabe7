"""The command as a pod runs it: ``python -m bench.kube_agent FOLDER agent --config CONFIG``.

FOLDER stands for where a pod has its service account.  From SIGUSR1 on the steps of the event loop
are timed, in CPU; SIGUSR2 ends that, and writes the milliseconds of the longest into FOLDER.
"""

from __future__ import annotations

import signal
import sys
from asyncio import Handle
from pathlib import Path
from time import thread_time

from clusters.kubernetes import kubeconfig
from replicator.cli.main import main

LONGEST_STEP = "longest-step"


def _time_steps(file: Path) -> None:
    plain, longest = Handle._run, 0.0  # noqa: SLF001 - asyncio tells this only in its slow debug mode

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


if __name__ == "__main__":
    folder = Path(sys.argv.pop(1))
    kubeconfig._ACCOUNT = folder  # noqa: SLF001 - only root could put it where pods have it
    signal.signal(signal.SIGUSR1, lambda *_: _time_steps(folder / LONGEST_STEP))
    sys.exit(main())
