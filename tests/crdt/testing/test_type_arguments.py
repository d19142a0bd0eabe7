"""Calls such as ``Crdt[int](...)``, in which ``typing`` sets an attribute of the new object."""

from dataclasses import FrozenInstanceError

import pytest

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
