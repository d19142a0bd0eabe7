"""Makes a function of the product raise, for one service or for any input."""

import inspect
import sys
from collections.abc import Mapping
from functools import wraps
from pkgutil import resolve_name

from clusters.model import ServiceKey
from replicator.failover.probing.saved_state import PathState

_HOLDERS = (
    *("key", "service", "kind", "scope", "target", "view", "manifest"),
    *("paths", "orders", "pod"),
)
"""The attributes through which an argument can belong to a service."""


class InjectedError(Exception):
    pass


def concerns(value, service, depth=6):
    """Whether a value is the service's key, one of its objects or pods, or holds such a value."""
    if isinstance(value, ServiceKey):
        return concerns(value.name.partition("/")[0], service)
    if isinstance(value, str):
        return value.partition("-")[0] == service
    if isinstance(value, Mapping) and "metadata" in value:
        return concerns(value["metadata"].get("name"), service)
    if isinstance(value, PathState):
        return any(concerns(scope.service, service) for scope in value.verdicts)
    parts = [getattr(value, name) for name in _HOLDERS if hasattr(value, name)]
    if not parts and isinstance(value, Mapping | tuple | list):
        parts = value.values() if isinstance(value, Mapping) else value
    return depth > 0 and any(concerns(part, service, depth - 1) for part in parts)


class Bug:
    """Raises in ``module:function`` while it is ``active``; for any input without a ``service``."""

    def __init__(self, monkeypatch, name, service=None):
        self.active, self.raised, self.error = False, 0, InjectedError
        module, _, path = name.partition(":")
        owner_name, _, attribute = path.rpartition(".")
        owner = resolve_name(f"{module}:{owner_name}")
        found = inspect.getattr_static(owner, attribute)
        original = getattr(found, "__func__", found)

        @wraps(original)
        def faulty(*arguments, **options):
            given = [*arguments, *options.values()]
            if self.active and (service is None or concerns(given, service)):
                self.raised += 1
                raise self.error(path)
            return original(*arguments, **options)

        monkeypatch.setattr(owner, attribute, faulty if found is original else type(found)(faulty))
        for importer, loaded in list(sys.modules.items()):
            is_product = importer.startswith(("clusters", "replicator"))
            if is_product and vars(loaded).get(attribute) is original:
                monkeypatch.setattr(loaded, attribute, faulty)
