from typing import Any

import pytest

from replicator.lab.harness import summary
from replicator.lab.harness.relay import REGIONS, one_way_ms
from tests.replicator.lab.harness.readings import two_regions


def test_the_simulated_delay_between_two_regions_is_half_their_rtt_in_each_direction() -> None:
    assert one_way_ms("us-east-1", "sa-east-1") == 57.5
    assert one_way_ms("sa-east-1", "us-east-1") == 57.5
    assert one_way_ms("eu-west-1", "eu-west-1") == 0.0
    assert len({one_way_ms(a, b) for a in REGIONS for b in REGIONS if a < b}) == 10


def test_the_delay_to_an_unknown_region_raises_key_error() -> None:
    with pytest.raises(KeyError):
        one_way_ms("us-east-1", "atlantis")


@pytest.mark.parametrize(
    "trouble",
    [{"ready": False}, {"peers": ("connecting",)}, {"peers": ("connected", "unreachable")}],
)
def test_a_region_is_linked_when_it_is_ready_and_connected_to_all(trouble: dict[str, Any]) -> None:
    assert summary.linked(two_regions()) == 2
    assert summary.linked(two_regions(**trouble)) == 1


def test_a_region_is_complete_when_it_holds_the_services_of_all() -> None:
    reading = two_regions()
    assert summary.complete(reading, 2) == 2
    assert summary.complete(reading, 3) == 0
    reading["mesa"]["clusters"][0]["services"] = 1
    assert summary.complete(reading, 2) == 1
    del reading["mesa"]["clusters"][0]
    assert summary.complete(reading, 1) == 1
