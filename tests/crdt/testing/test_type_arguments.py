"""Calls such as ``Crdt[int](...)``, in which ``typing`` sets an attribute of the new object."""

from dataclasses import FrozenInstanceError
from inspect import isclass, isfunction
from typing import get_type_hints

import pytest

import crdt.testing
from crdt.testing import Crdt, Form, operation


def test_a_crdt_can_be_declared_with_its_state_type():
    counter = Crdt[int](
        name="counter",
        new=lambda _replica: 0,
        operations={"increment": operation(lambda count, _at: count + 1)},
        merge=max,
        view=int,
    )
    assert counter.name == "counter"


def test_a_class_that_accepts_type_arguments_stays_frozen():
    with pytest.raises(FrozenInstanceError, match="dump"):
        Form[int](str, int).dump = repr


@pytest.mark.parametrize("package", [crdt, crdt.testing])
def test_the_type_hints_of_public_generic_classes_can_be_evaluated(package):
    """With postponed annotations, a method's hints cannot see the type parameters of its class."""
    exported = (getattr(package, name) for name in package.__all__)
    generic = [one for one in exported if isclass(one) and one.__type_params__]
    methods = [method for one in generic for method in vars(one).values() if isfunction(method)]
    assert any([get_type_hints(method) for method in methods])  # noqa: C419 - evaluate them all
