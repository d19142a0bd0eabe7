"""Queries the agents of all clusters through one of them."""

from collections.abc import Callable, Iterable
from threading import Semaphore, Thread

from replicator.cli.console.output import (
    connect,
)
from replicator.errors import ReplicatorError
from replicator.reports.api.client import AgentClient, nonsense

_CONCURRENCY = 16
"""With 1,024 file descriptors, an agent lets 33 connections from one address wait to send their
requests. All users of ``kubectl port-forward`` share that address.
"""


def ask_each[T](clusters: Iterable[str], ask: Callable[[str], T]) -> dict[str, T | ReplicatorError]:
    """Call ``ask`` concurrently, and return each cluster's result or error in the given order.

    Unlike the threads of an executor, daemon threads do not delay the exit after Ctrl-C. Futures
    would add a tenth to the command's start, because they import ``logging``.
    """
    results: dict[str, T | ReplicatorError] = {}
    bugs: list[BaseException] = []
    slots = Semaphore(_CONCURRENCY)

    def run(name: str) -> None:
        try:
            results[name] = ask(name)
        except ReplicatorError as error:
            results[name] = error
        except BaseException as error:  # noqa: BLE001 - the calling thread raises it
            bugs.append(error)
        finally:
            slots.release()

    threads = {name: Thread(target=run, args=(name,), daemon=True) for name in clusters}
    for thread in threads.values():
        slots.acquire()
        thread.start()
    for thread in threads.values():
        thread.join()
    if bugs:
        raise bugs[0]
    return {name: results[name] for name in threads}


def query_all[T](agent: str, ask: Callable[[AgentClient], T]) -> dict[str, T | ReplicatorError]:
    """Return each cluster's response or error, the local cluster first.

    ``ask`` also parses the response, so that a malformed one affects only its own cluster.
    """
    clusters = connect(agent).items("clusters")
    ordered = sorted(clusters, key=lambda row: (not row["self"], row["cluster"]))

    def query(name: str) -> T:
        try:
            return ask(connect(agent, name))
        except ReplicatorError:
            raise
        except Exception as error:  # A malformed response can raise anything.
            raise nonsense(name, f"{error!r:.100}") from error

    return ask_each((str(row["cluster"]) for row in ordered), query)
