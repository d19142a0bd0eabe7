"""Value types reject assignments while the tests run, so every test enforces immutability."""

from dataclasses import FrozenInstanceError

import pytest

from clusters.model import Endpoint, Endpoints, turned_off
from clusters.slices.manifest import units_of

POD = Endpoint("10.0.0.1", None)


@pytest.mark.parametrize("value", [POD, turned_off(POD), *units_of([POD])])
def test_assigning_to_a_field_of_an_endpoint_value_raises_frozen_instance_error(value):
    with pytest.raises(FrozenInstanceError):
        value.ready = False


@pytest.mark.parametrize("name", ["off", "census", "other"])
def test_changing_an_attribute_of_an_endpoints_snapshot_fails(name):
    snapshot = Endpoints([POD])
    with pytest.raises(AttributeError, match="immutable"):
        setattr(snapshot, name, None)
    with pytest.raises(AttributeError, match="immutable"):
        delattr(snapshot, name)
