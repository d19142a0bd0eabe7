"""Calls such as ``Crdt[int](...)``, which early releases of Python 3.11 and 3.12 can break.

``typing`` sets ``__orig_class__`` on the new object, and there ignores only an AttributeError.
A frozen dataclass with slots raises a TypeError instead.
"""

import importlib
import pkgutil
from dataclasses import FrozenInstanceError, is_dataclass

import pytest

import crdt
from crdt.testing import Crdt, Form, operation


def generic_dataclasses():
    names = [module.name for module in pkgutil.walk_packages(crdt.__path__, "crdt.")]
    return {
        value
        for name in names
        if not name.endswith("__main__")
        for value in vars(importlib.import_module(name)).values()
        if isinstance(value, type) and is_dataclass(value) and getattr(value, "__parameters__", ())
    }


def test_a_crdt_can_be_declared_with_its_state_type():
    counter = Crdt[int](
        name="counter",
        new=lambda _replica: 0,
        operations={"increment": operation(lambda count, _at: count + 1)},
        merge=max,
        view=int,
    )
    assert counter.name == "counter"


def test_frozen_generic_dataclasses_raise_the_error_that_typing_ignores():
    """This also fails on the interpreters that ignore a TypeError too."""
    frozen = {one for one in generic_dataclasses() if one.__dataclass_params__.frozen}
    assert Crdt in frozen
    for one in frozen:
        with pytest.raises(AttributeError):
            object.__new__(one).__orig_class__ = one


def test_a_class_that_accepts_type_arguments_stays_frozen():
    with pytest.raises(FrozenInstanceError, match="dump"):
        Form[int](str, int).dump = repr
