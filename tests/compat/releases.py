"""The only list of earlier releases."""

COMMITS = {
    "0.1": "152549c",
    "1.0": "fbdcfeb",
    "1.1": "9a7b799",
    "1.2": "c92441f4",
    "1.3": "fd328b95",
    "1.4": "b0fcd177",
    "1.5": "2ac9c78a",
    "1.6": "069e6751",
    "1.7": "9fc5b7bc",
    "1.8": "009b695b",
    "1.9": "1c0d453c",
    "1.10": "d968945b",
    "1.11": "5d123d34",
    "1.12": "b2f55f7c",
    "1.13": "f4fd85d4",
    "1.14": "9307fb3b",
    "2.0": "aa90f859",
    "2.1": "c2f72507",
}
"""The commit of each version, oldest first."""
RELEASES = tuple(COMMITS.values())
PREVIOUS = next(reversed(COMMITS))
NEW_FORMATS = frozenset(
    COMMITS[version] for version in ("0.1", "1.0", "1.1", "1.2", "1.7", "1.8", "1.14", "2.0", "2.1")
)
"""The releases that changed the format of the journal or the slices."""


def since(version):
    """Return a version and all later ones."""
    versions = list(COMMITS)
    return versions[versions.index(version) :]
