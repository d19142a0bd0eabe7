"""Imitates mounts without privileges, by moving directories and replacing the mount table."""

from itertools import count


class Volumes:
    """Volumes that keep their files while they are unmounted."""

    def __init__(self, folder, monkeypatch):
        self._store = folder / ".volumes"
        self._store.mkdir()
        self._table = self._store / "mountinfo"
        self._numbers = count()
        self._shelves = {}
        self._mounted = {}
        self._write_table()
        monkeypatch.setattr("clusters.folder.mounts.MOUNT_TABLE", self._table)

    def _shelf(self, point, subtree):
        """Return where a volume, or for None the bare mount point, is while it is not visible."""
        if (point, subtree) not in self._shelves:
            self._shelves[point, subtree] = self._store / str(next(self._numbers))
            self._shelves[point, subtree].mkdir()
        return self._shelves[point, subtree]

    def mount(self, point, subtree="/"):
        point.mkdir(exist_ok=True)
        point.replace(self._shelf(point, None))
        self._shelf(point, subtree).rename(point)
        self._mounted[point] = subtree
        self._write_table()

    def unmount(self, point):
        point.rename(self._shelf(point, self._mounted.pop(point)))
        self._shelf(point, None).rename(point)
        self._write_table()

    def _write_table(self):
        lines = ["1 1 8:1 / / rw shared:1 - ext4 /dev/sda1 rw\n"]
        for point, subtree in self._mounted.items():
            escaped = str(point.resolve()).replace(" ", "\\040")
            lines.append(f"2 1 8:{next(self._numbers)} {subtree} {escaped} rw - ext4 /dev/sdb rw\n")
        self._table.write_text("".join(lines))
