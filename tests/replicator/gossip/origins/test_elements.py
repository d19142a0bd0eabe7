"""Encoding endpoints, exports and cluster information as elements, and decoding them."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from clusters.addresses import Networks
from clusters.model import Endpoint, ExportedService, LocalService, Port, ServiceKey
from crdt import Change, pack
from crdt.entries import ADD
from replicator.gossip.origins.elements import (
    ClusterInfo,
    cluster_element,
    cluster_info,
    elements_of,
    endpoint_element,
    endpoint_of,
    endpoint_value,
    export_entry,
    export_of,
    kind_of,
    may_be_visible,
    place_of,
    service_of,
)
from replicator.gossip.origins.schema import CLUSTER, ENDPOINT, EXPORT, check_entry
from replicator.gossip.origins.service_index import touched

TEXTS = ["", "10.0.0.1", "é", "\n", *("a" * size for size in (31, 32, 63, 64, 65))]
CART = ServiceKey("shop", "cart")
texts = st.text(max_size=20)
ports = st.builds(
    Port,
    texts,
    st.none() | st.integers(0, 65_535),
    st.sampled_from(["TCP", "UDP"]),
    st.none() | texts,
)
port_sets = st.sets(ports, min_size=1, max_size=3).map(
    lambda found: tuple(sorted(found, key=Port.sort_key))
)
endpoints = st.builds(
    Endpoint,
    address=st.sampled_from(["10.20.1.4", "fd00:db8::1"]),
    ports=st.none() | port_sets,
    ready=st.booleans(),
    serving=st.booleans(),
    terminating=st.booleans(),
    hostname=st.none() | texts,
    zone=st.none() | texts,
    node=st.none() | texts,
    pod=st.none() | texts,
)
properties = st.dictionaries(
    texts, st.none() | st.booleans() | texts | st.lists(st.dictionaries(texts, texts)), max_size=4
)
exports = st.builds(
    ExportedService, st.none() | texts, properties.map(lambda found: tuple(sorted(found.items())))
)


@given(endpoints)
def test_endpoint_round_trips_and_passes_validation(endpoint: Endpoint) -> None:
    element, value = endpoint_element("fjord", CART, endpoint), endpoint_value(endpoint)
    check_entry("fjord", element, ADD, value)
    assert endpoint_of(element, value) == endpoint
    assert (kind_of(element), service_of(element)) == (ENDPOINT, CART)


@given(exports)
def test_export_round_trips_and_passes_validation(export: ExportedService) -> None:
    element, value = export_entry("fjord", CART, export)
    check_entry("fjord", element, ADD, value)
    assert export_of(value) == export
    assert (kind_of(element), service_of(element)) == (EXPORT, CART)


@given(texts, texts, texts)
def test_cluster_info_round_trips_and_passes_validation(
    region: str, uid: str, software: str
) -> None:
    info = ClusterInfo(region, uid, software)
    element, value = cluster_element("fjord", info)
    check_entry("fjord", element, ADD, value)
    assert cluster_info(value) == info
    assert (kind_of(element), service_of(element)) == (CLUSTER, None)


def test_endpoint_key_and_value_are_encoded_as_the_expected_canonical_bytes() -> None:
    endpoint = Endpoint("10.20.1.4", (Port("http", 8080),), zone="z")
    element = endpoint_element("fjord", CART, endpoint)
    port = ["http", 8080, "TCP", None]
    assert element == pack([ENDPOINT, "fjord", "shop", "cart", "10.20.1.4", [port]])
    assert endpoint_value(endpoint) == pack([3, None, "z", None, None])


def test_fields_appended_by_a_newer_version_are_ignored_when_read() -> None:
    endpoint = Endpoint("10.20.1.4", (Port("http", 8080),))
    longer = pack([3, None, None, None, None, "new"])
    ports_field = [["http", 8080, "TCP", None, "new"]]
    element = pack([ENDPOINT, "fjord", "shop", "cart", "10.20.1.4", ports_field])
    assert endpoint_of(element, longer) == endpoint
    assert export_of(pack([None, {}, "new"])) == ExportedService()
    assert cluster_info(pack(["r", "u", "s", "new"])) == ClusterInfo("r", "u", "s")


def test_unexported_service_has_no_elements() -> None:
    assert elements_of("fjord", LocalService(CART, (Endpoint("10.20.1.4", None),))) == {}


@pytest.mark.extended
@given(st.lists(endpoints, max_size=4, unique_by=lambda e: e.identity), exports)
def test_exported_service_has_an_element_per_endpoint_and_one_for_the_export(
    state: list[Endpoint], export: ExportedService
) -> None:
    expected = {endpoint_element("fjord", CART, e): endpoint_value(e) for e in state}
    expected |= [export_entry("fjord", CART, export)]
    assert elements_of("fjord", LocalService(CART, tuple(state), export)) == expected


@pytest.mark.parametrize("address", TEXTS)
def test_service_name_and_address_of_any_length_are_decoded_from_an_element(address: str) -> None:
    keys = [ServiceKey("shop", name) for name in TEXTS]
    elements = [endpoint_element("fjord", key, Endpoint(address, None)) for key in keys]
    assert list(map(place_of, elements)) == [(1, key, address) for key in keys]
    assert touched(Change(one, None, b"", 1) for one in sorted(elements * 2)) == set(keys)


@pytest.mark.parametrize(
    ("address", "visible"),
    [
        ("10.20.1.4", True),
        ("fd00:db8::1", True),
        ("127.0.0.1", False),
        ("169.254.1.1", False),
        ("fe80::1", False),
        ("FD00:DB8::1", False),
        ("010.20.1.4", False),
        ("not an address", False),
        ("", False),
        ("::ffff:10.20.1.4", False),
    ],
)
def test_only_canonical_routable_addresses_are_visible(address: str, *, visible: bool) -> None:
    assert may_be_visible(address) is visible


@pytest.mark.parametrize(
    ("address", "network", "visible"),
    [
        ("198.19.3.1", "198.18.0.0/15", True),
        ("240.10.3.1", "240.10.0.0/16", True),
        ("240.11.3.1", "240.10.0.0/16", False),
        ("240.10.3.1", "0.0.0.0/0", False),
        ("255.255.255.255", "240.0.0.0/4", False),
        ("127.0.0.1", "127.0.0.0/8", False),
        ("169.254.169.254", "169.254.0.0/16", False),
        ("168.63.129.16", "168.63.129.16/32", False),
        ("64:ff9b::f00a:301", "::/0", False),
    ],
)
def test_networks_setting_makes_a_hidden_address_visible_only_in_the_opt_in_ranges(
    address, network, visible
):
    assert not may_be_visible(address)
    assert may_be_visible(address, Networks.of([network])) is visible
