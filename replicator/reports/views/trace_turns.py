"""Spreads the traces that the alerts need over several scrapes.

A trace routes its service again, which is too slow to repeat for every service in every scrape.
"""

from collections.abc import Callable, Collection, Generator, Hashable
from typing import NamedTuple

from clusters.model import ServiceKey
from replicator.formats.traces import MAX_TRACED
from replicator.reports.views.traces import Survey

_MAX_NEW = 1000
"""How many services with new symptoms one scrape traces."""
_SYMPTOMS_PER_STEP = 50


class _Result[State](NamedTuple):
    symptoms: Hashable
    state: State | None


class TraceTurns[State]:
    """Remembers what each service's last trace found, for as long as it needs one."""

    def __init__(self) -> None:
        self._results: dict[ServiceKey, _Result[State]] = {}
        """Oldest first."""

    def forget(self, key: ServiceKey) -> None:
        """Trace a service as if its symptoms were new."""
        self._results.pop(key, None)

    def states(
        self,
        survey: Survey,
        keys: Collection[ServiceKey],
        trace: Callable[[ServiceKey], State | None],
    ) -> Generator[None, None, dict[ServiceKey, State | None]]:
        """Trace the ``keys`` with new symptoms and the oldest others, in short steps."""
        symptoms: dict[ServiceKey, Hashable] = {}
        for number, key in enumerate(keys, 1):
            symptoms[key] = survey.symptoms(key)
            if number % _SYMPTOMS_PER_STEP == 0:
                yield
        results = {key: result for key, result in self._results.items() if key in symptoms}
        unchanged = [key for key, result in results.items() if result.symptoms == symptoms[key]]
        changed = survey.varied(symptoms.keys() - unchanged, _MAX_NEW, symptoms)
        for key in (*changed, *unchanged[:MAX_TRACED]):
            results.pop(key, None)
            results[key] = _Result(symptoms[key], trace(key))
            yield
        self._results = results
        return {key: result.state for key, result in results.items()}
