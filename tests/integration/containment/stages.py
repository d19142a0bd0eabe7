"""The functions of each stage, into which tests inject errors."""

import pytest

READING = [
    "clusters.reading.objects:read_slice",
    "clusters.reading.exports:service_facts",
    "clusters.reading.catalog:ServiceCatalog._compute",
    "replicator.companions.controller:Companions.object_changed",
    "clusters.reading.catalog:ServiceCatalog.local",
    "replicator.origins.elements:elements_of",
    "replicator.companions.node_ports:NodePorts._track",
    "replicator.companions.node_ports:NodePorts.published",
    "replicator.companions.node_ports:NodePorts.is_awaited",
]
ROUTING = [
    "replicator.controllers.inventory:Inventory.read",
    "replicator.controllers.own_slices:OwnSlices.update",
    "replicator.routing.decide:_route",
    "replicator.controllers.remote_view:RemoteView.view",
    "replicator.controllers.renderers:ObjectRenderer.render",
    "replicator.controllers.notices.events:Events.plan",
]
PROBING = [
    "replicator.probing.table:Table.add",
    "replicator.probing.publication:listeners_of",
    "replicator.probing.table:Table.accepted",
    "replicator.probing.verdicts:VerdictUpdate._judge",
    "replicator.probing.schedule:Schedule._send",
]
CLOSING = [
    "replicator.connections.backends:decide",
    "replicator.node_agent.orders:encode_fitting",
    "replicator.connections.tally:Tally.include",
]
CHECKPOINT = [
    "replicator.checkpoint.document:encode",
    "replicator.probing.prober:Prober.restore",
    "replicator.probing.saved_state:_entries",
]


def cases(*groups):
    """The first of each group runs in CI, and the others in the release check."""
    return [
        pytest.param(name, id=name.partition(":")[2], marks=[pytest.mark.slow] * bool(number))
        for group in groups
        for number, name in enumerate(group)
    ]
