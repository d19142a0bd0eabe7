"""The functions of each stage, into which tests inject errors."""

import pytest

READING = [
    "clusters.reading.objects:read_slice",
    "clusters.reading.exports:service_facts",
    "clusters.reading.catalog:ServiceCatalog._compute",
    "replicator.dataplane.companions.controller:Companions.object_changed",
    "clusters.reading.catalog:ServiceCatalog.local",
    "replicator.gossip.origins.elements:elements_of",
    "replicator.dataplane.companions.node_ports:NodePorts._track",
    "replicator.dataplane.companions.node_ports:NodePorts.published",
    "replicator.dataplane.companions.node_ports:NodePorts.is_awaited",
]
ROUTING = [
    "replicator.failover.controllers.inventory:Inventory.read",
    "replicator.failover.controllers.own_slices:OwnSlices.update",
    "replicator.failover.routing.decide:_route",
    "replicator.failover.controllers.remote_view:RemoteView.view",
    "replicator.failover.controllers.renderers:ObjectRenderer.render",
    "replicator.failover.controllers.notices.events:Events.plan",
]
PROBING = [
    "replicator.failover.probing.table:Table.add",
    "replicator.failover.probing.publication:listeners_of",
    "replicator.failover.probing.table:Table.accepted",
    "replicator.failover.probing.verdicts:VerdictUpdate._judge",
    "replicator.failover.probing.schedule:Schedule._send",
]
CLOSING = [
    "replicator.dataplane.connections.backends:decide",
    "replicator.dataplane.node_agent.orders:encode_fitting",
    "replicator.dataplane.connections.tally:Tally.include",
]
CHECKPOINT = [
    "replicator.failover.checkpoint.document:encode",
    "replicator.failover.probing.prober:Prober.restore",
    "replicator.failover.probing.saved_state:_entries",
]


def cases(*groups):
    """The first of each group runs in CI, and the others in the release check."""
    return [
        pytest.param(name, id=name.partition(":")[2], marks=[pytest.mark.slow] * bool(number))
        for group in groups
        for number, name in enumerate(group)
    ]
