"""A model of what a peer has of a source directory whose files each hold one slice.

It has two rules. A directory is absent if it was a mount point when it last had manifests, and is
none now. A damaged or absent file holds back only the services that it defined, and an intact file
wins over it.
"""

from dataclasses import dataclass, field, replace
from typing import NamedTuple

VOLUME = "volume/"
EMPTY = ""
DANGLING = "dangling"


class Slice(NamedTuple):
    """The content of a valid file. That of a damaged one is a string."""

    name: str
    address: str | None
    """None if only the journal knows of the slice."""

    @property
    def service(self):
        return self.name.partition("-")[0]


@dataclass
class Known:
    """What the agent knows of one file."""

    defined: Slice | None = None
    damage: str | None = None
    was_valid: bool = False
    is_intact: bool = False


@dataclass(frozen=True)
class StoredJournal:
    version: int = 0
    files: dict = field(default_factory=dict)
    has_volume: bool = False


class SourceModel:
    """Change the disk's attributes, then call :meth:`scan`."""

    def __init__(self):
        self.disk = {}
        self.is_mounted = True
        self.is_readable = True
        self.at_peer = set()
        """The published slices."""
        self._version = 0
        self.start(StoredJournal())

    def start(self, journal):
        self.journal = journal
        self._is_waiting = journal.version != self._version
        self._kept = set() if self._is_waiting else set(self.at_peer)
        self._has_volume = journal.has_volume
        self._unseen = {"root", "volume"}
        self._harmless = {}
        self._files = {}
        for path, known in journal.files.items():
            if known.defined:
                self._files[path] = Known(Slice(known.defined.name, None))
            elif known.damage != DANGLING:
                self._harmless[path] = known.damage

    def visible(self):
        disk = self.disk.items()
        return {path: text for path, text in disk if self.is_mounted or VOLUME not in path}

    def scan(self):
        if self.is_readable:
            self._read()
        unread = {path: known for path, known in self._files.items() if not known.was_valid}
        self._is_waiting &= bool(self._unseen) or any(map(self._is_doubtful, unread.items()))
        if self._is_waiting:
            return
        winners = {}
        for _, known in sorted(self._files.items()):
            if known.defined and known.was_valid:
                winners.setdefault(known.defined.name, known.defined)
        held = {known.defined.service for known in unread.values() if known.defined}
        self._kept = {kept for kept in self._kept - {*winners.values()} if kept.service in held}
        self.at_peer = self._kept | {*winners.values()}
        self._version += 1
        files = {path: replace(known) for path, known in self._files.items()}
        self.journal = StoredJournal(self._version, files, self._has_volume)

    def _is_doubtful(self, entry):
        path, known = entry
        return bool(known.defined) or known.damage not in {EMPTY, self._harmless.get(path, EMPTY)}

    def _read(self):
        visible = self.visible()
        is_vacant = self._has_volume and not self.is_mounted
        self._has_volume = is_vacant or any(VOLUME in path for path in visible)
        for path in {*visible, *self._files}:
            if path in visible:
                self._read_file(path, visible[path])
            elif is_vacant and VOLUME in path:
                self._files[path].is_intact = False
            else:
                del self._files[path]
        self._unseen &= {"volume"} if is_vacant else set()
        intact = {known.defined.name for known in self._files.values() if known.is_intact}
        for known in self._files.values():
            if not known.is_intact and known.defined and known.defined.name in intact:
                known.defined = None

    def _read_file(self, path, content):
        if isinstance(content, Slice):
            self._files[path] = Known(content, was_valid=True, is_intact=True)
        elif content != DANGLING:
            known = self._files.setdefault(path, Known())
            known.damage = content
            known.is_intact = False
        elif path in self._files:
            self._files[path].is_intact = False
        elif ("volume" if VOLUME in path else "root") in self._unseen:
            self._files[path] = Known(damage=DANGLING)
