"""Finds every container that the product's objects and modules hold, to detect leaks."""

import asyncio
import gc
import sys
from collections import Counter, deque
from types import CoroutineType, FunctionType, MethodType

_PRODUCT = ("clusters", "crdt", "replicator")
_CONTAINERS = (dict, list, set, frozenset, tuple, deque)
_LIBRARIES = ("prometheus_client", "asyncio.queues", "asyncio.taskgroups", "functools")


def container_sizes(*roots):
    """Count the reachable entries by the nearest attribute, such as ``Router.summaries``.

    A deque with a maximum length cannot leak, so it is left out.
    """
    sizes, seen = Counter(), {}
    queue = deque([*(("root", root) for root in roots), *_globals()])
    while queue:
        owner, value = queue.popleft()
        if id(value) in seen or (isinstance(value, deque) and value.maxlen):
            continue
        seen[id(value)] = value
        if isinstance(value, _CONTAINERS):
            sizes[owner] += len(value)
        queue.extend(_parts(owner, value))
    return sizes


def _globals():
    for name, module in sorted(sys.modules.items()):
        for key, value in vars(module).items() if name.startswith(_PRODUCT) else ():
            if isinstance(value, dict | list | set | deque) and not key.startswith("__"):
                yield f"{name}.{key}", value


def _parts(owner, value):
    kind = type(value)
    if isinstance(value, _CONTAINERS):
        parts = [*value, *value.values()] if isinstance(value, dict) else value
    elif str(kind.__module__).startswith(_PRODUCT + _LIBRARIES):
        slots = (name for base in kind.__mro__ for name in vars(base).get("__slots__", ()))
        names = [*slots, *getattr(value, "__dict__", ())]
        return [(f"{kind.__name__}.{name}", getattr(value, name, None)) for name in names]
    elif kind is MethodType:
        parts = [value.__self__]
    elif kind is FunctionType and str(value.__module__).startswith(_PRODUCT):
        parts = gc.get_referents(*value.__closure__ or ())
    elif isinstance(value, asyncio.Task):
        parts = [value.get_coro()]
    elif kind is CoroutineType and value.cr_frame:
        is_ours = value.cr_frame.f_globals["__name__"].startswith(_PRODUCT)
        owner, parts = value.__qualname__, gc.get_referents(value) if is_ours else ()
    else:
        parts = ()
    return [(owner, part) for part in parts if not isinstance(part, str | bytes | int | float)]
