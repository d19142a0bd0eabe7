"""How the throughput benchmark decides that all changes have arrived."""

from bench import sustained
from tests.replicator.lab.harness.readings import cluster, two_regions


def test_the_summary_of_published_versions_omits_regions_that_have_not_published() -> None:
    reading = two_regions()
    reading["mesa"]["clusters"][1] = cluster("mesa", stamp=None)
    assert sustained.own_versions(reading) == {"fjord": (1, 7)}


def test_wanted_versions_are_reached_once_every_region_has_them_or_later_ones() -> None:
    reading = two_regions()
    assert sustained.reached(reading, {"fjord": (1, 7), "mesa": (1, 6)})
    assert not sustained.reached(reading, {"fjord": (1, 8), "mesa": (1, 6)})
    assert not sustained.reached(reading, {"fjord": (2, 1), "mesa": (1, 6)})
    reading["fjord"]["clusters"][1] = cluster("mesa", stamp=None)
    assert not sustained.reached(reading, {"fjord": (1, 7), "mesa": (1, 6)})
    assert not sustained.reached({"fjord": reading["fjord"]}, {"fjord": (1, 7), "mesa": (1, 6)})
