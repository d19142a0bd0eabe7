"""The root causes found so far, and the observations that none of them explains yet."""

from collections.abc import Callable, Collection, Iterable, Mapping

from clusters.runtime.problem import Code
from replicator.reports.diagnosis.attribution import Path, Suspect
from replicator.reports.diagnosis.codes import Kind
from replicator.reports.diagnosis.reports import Diagnosis
from replicator.reports.diagnosis.root_causes import Observation, RootCause

LINK_FAULTS = (Kind.REJECTED, Kind.LINK)
"""The kinds of cause that are about the connection between two agents."""
BREAK_LINKS = (Kind.REJECTED, Kind.PODS_UNREACHABLE, Kind.MTU, Kind.LOSS, Kind.LINK)
"""The kinds of cause that can end that connection."""


def path_kind(observation: Observation) -> Kind | None:
    """Return an observation's kind if it concerns a path to another cluster."""
    return observation.kind if observation.facts.cluster else None


def paths_of(observations: Iterable[Observation]) -> set[Path]:
    """Return the paths that these observations concern."""
    return {observation.path for observation in observations}


class CauseTable:
    """The state that the steps of :func:`~replicator.reports.diagnosis.grouping.group` share."""

    def __init__(self, views: Mapping[str, Diagnosis], observations: list[Observation]) -> None:
        self.views = views
        """The report of each cluster that answered."""
        self.unassigned = observations
        self.faulty_links = paths_of(self.where(lambda link: path_kind(link) in LINK_FAULTS))
        self.causes: list[RootCause] = []
        self._named: dict[object, RootCause] = {}

    def where(self, matches: Callable[[Observation], object]) -> list[Observation]:
        """Return the unassigned observations that match."""
        return list(filter(matches, self.unassigned))

    def take(self, observations: Iterable[Observation]) -> list[Observation]:
        """Remove these observations from the unassigned ones, and return them."""
        taken = list(observations)
        gone = set(taken)
        self.unassigned = self.where(lambda observation: observation not in gone)
        return taken

    def take_where(self, matches: Callable[[Observation], object]) -> list[Observation]:
        """Remove and return the unassigned observations that match."""
        return self.take(self.where(matches))

    def take_coded(self, *codes: Code) -> list[Observation]:
        """Remove and return the unassigned observations with these codes, in that order."""
        coded = self.where(lambda observation: observation.code in codes)
        return self.take(sorted(coded, key=lambda observation: codes.index(observation.code)))

    def reported_by(self, observer: str) -> list[Observation]:
        """Return the unassigned observations of one cluster's agent."""
        return self.where(lambda observation: observation.observer == observer)

    def named(self, name: object) -> RootCause | None:
        """Return the cause that was added under this name, if any."""
        return self._named.get(name)

    def add(
        self, name: object, kind: Kind, *evidence: Observation, blame: Suspect | str = ""
    ) -> RootCause:
        """Add evidence to the cause with this name. A new one blames a suspect or a cluster."""
        if name not in self._named:
            suspect = Suspect(frozenset(), blame) if isinstance(blame, str) else blame
            self._named[name] = RootCause(kind, suspect)
            self.causes.append(self._named[name])
        self._named[name].evidence += evidence
        return self._named[name]

    def absorb(self, cause: RootCause, consequence: RootCause) -> None:
        """Turn a cause into effects of another one."""
        cause.effects += consequence.members
        self.causes.remove(consequence)

    def of_kind(self, kinds: Collection[Kind]) -> list[RootCause]:
        """Return the causes of these kinds."""
        return [cause for cause in self.causes if cause.kind in kinds]

    def on_path(self, path: Path, kinds: Collection[Kind]) -> RootCause | None:
        """Return a known cause of these kinds for a failure from one cluster to another.

        A fault of the target cluster is preferred, then one between the two, then one of the
        source.
        """
        causes = self.of_kind(kinds)
        source, target = path
        matches = (
            *(cause for cause in causes if cause.suspect.blamed == target),
            *(cause for cause in causes if cause.suspect.joins(source, target)),
            *(cause for cause in causes if cause.suspect.blamed == source),
        )
        return next(iter(matches), None)
