"""Every declared endpoint attribute survives the wire format and the JSON form."""

import pytest

from clusters.endpoint_attributes import ATTRIBUTES
from clusters.model import Endpoint, ServiceKey
from crdt import Stamp
from replicator.formats.items import EndpointItem, item_of, parse_item
from replicator.gossip.origins.elements import endpoint_element, endpoint_of, endpoint_value


@pytest.mark.parametrize("name", ATTRIBUTES)
def test_each_endpoint_attribute_round_trips_as_an_element_and_as_api_json(name):
    key, endpoint = ServiceKey("shop", "cart"), Endpoint("10.0.0.1", None, **{name: "value"})
    assert (
        endpoint_of(endpoint_element("mesa", key, endpoint), endpoint_value(endpoint)) == endpoint
    )
    item = item_of(key, endpoint, Stamp.parse("mesa:1"))
    assert parse_item(item, "item").endpoint == endpoint
    assert item.keys() <= EndpointItem.__annotations__.keys()
