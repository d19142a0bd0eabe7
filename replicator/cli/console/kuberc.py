"""Keeps the flag defaults in a user's kuberc from changing what our kubectl commands do.

Such a default can make a deletion ask and succeed without an answer, or change the output format.
``KUBERC=off`` would also drop the allowlist of credential plugins, so kubectl gets a copy of the
file without the defaults instead. That takes a flag, because 1.34 ignores a path in ``KUBERC``.
"""

import atexit
import os
import subprocess
import tempfile
from contextlib import suppress
from functools import cache
from pathlib import Path

_DEFAULTS = "defaults", "overrides"
"""The field's names in v1beta1 and v1alpha1."""


def kuberc_options() -> tuple[str, ...]:
    """Return the options with which kubectl ignores the user's defaults, if it would apply any."""
    named = os.environ.get("KUBERC")
    if named == "off":
        return ()
    try:
        text = (Path(named) if named else Path.home() / ".kube" / "kuberc").read_bytes()
    except OSError, RuntimeError:  # The latter means that the user has no home directory.
        return ()
    import yaml  # noqa: PLC0415  Slow to import.

    try:
        # An empty document would be written as null, for which kubectl rejects the whole copy.
        documents = list(map(_without_defaults, filter(None, yaml.safe_load_all(text))))
    except ValueError, yaml.YAMLError:
        return ()  # kubectl cannot use the file either, and says so itself.
    return _options_for(yaml.safe_dump_all(documents))


def _without_defaults(document: object) -> object:
    if not isinstance(document, dict):
        return document
    return {field: setting for field, setting in document.items() if field not in _DEFAULTS}


@cache
def _options_for(preferences: str) -> tuple[str, ...]:
    """Store preferences until exit. Return no options if kubectl is too old to read them."""
    directory = tempfile.TemporaryDirectory(prefix="replicator-")
    atexit.register(directory.cleanup)
    path = Path(directory.name) / "kuberc"
    path.write_text(preferences, encoding="utf-8")
    options = "--kuberc", str(path)
    trial = "kubectl", *options, "version", "--client"
    with suppress(OSError, subprocess.CalledProcessError):
        subprocess.run(trial, stdin=subprocess.DEVNULL, capture_output=True, check=True)  # noqa: S603 - runs kubectl without a shell
        return options
    return ()
