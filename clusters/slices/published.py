"""Records published conditions in a slice, apart from the routed ones that consumers read.

This lets managed slices serve as the last known state of a cluster. Format 1.0 had no such
annotations: it cleared only ``ready``, so ``serving`` showed whether the endpoint was published as
ready.
"""

from collections.abc import Mapping

from clusters.model import Conditions
from clusters.names import compact_json

ANNOTATION_FORMAT = "replicator.dev/format"
"""Present on every slice that format 1.0 would name or interpret differently."""
FORMAT = "1.1"
FORMAT_1_2 = "1.2"
"""The format of a slice that has fallback endpoints or records zones."""
FORMAT_1_7 = "1.7"
"""The format of a slice that is labelled with a Service through which kube-proxy does not route
it, or that may have remote hostnames under a global Service."""
FORMAT_1_8 = "1.8"
"""The format of a slice whose endpoints have a ``targetRef``, or that records name holders."""
FORMAT_2_1 = "2.1"
"""The format of a slice whose endpoints have a ``nodeName``."""
FORMAT_2_2 = "2.2"
"""The format of a slice that records its UDP ports in :data:`ANNOTATION_UDP_PORTS`."""
ANNOTATION_UDP_PORTS = "replicator.dev/udp-ports"
"""JSON array: the entries that ``ports`` leaves out while no endpoint of the slice is in use."""
ANNOTATION_PUBLISHED = "replicator.dev/published"
"""JSON object: the first address of each turned-off endpoint, and its published conditions."""
ANNOTATION_ZONES = "replicator.dev/zones"
"""JSON object: the first addresses of the endpoints in each zone of the source cluster."""
FALLBACK_CONDITIONS = {"ready": False, "serving": True, "terminating": True}
_MAX_ZONE_BYTES = 32 * 1024
_WORDS = {(True, True): "ready", (False, True): "serving", (True, False): "ready-not-serving"}
_CONDITIONS = {word: conditions for conditions, word in _WORDS.items()}


def encode(published: Mapping[str, Conditions]) -> str:
    """Return the value of :data:`ANNOTATION_PUBLISHED`."""
    return compact_json({address: _WORDS[conditions] for address, conditions in published.items()})


def decode(word: object) -> Conditions | None:
    """Return the conditions for one value in the annotation, or None if it is invalid."""
    return _CONDITIONS.get(word) if isinstance(word, str) else None


def encode_zones(zones: Mapping[str, str]) -> str | None:
    """Return :data:`ANNOTATION_ZONES` for zones by address; None if it is empty or too long."""
    addresses: dict[str, list[str]] = {}
    for address, zone in sorted(zones.items()):
        addresses.setdefault(zone, []).append(address)
    text = compact_json(addresses) if addresses else ""
    return text if 0 < len(text) <= _MAX_ZONE_BYTES else None


def decode_zones(value: Mapping[str, object]) -> dict[str, str]:
    """Return the zones by address, skipping invalid parts."""
    lists = ((zone, addresses) for zone, addresses in value.items() if isinstance(addresses, list))
    return {
        address: zone
        for zone, addresses in lists
        for address in addresses
        if isinstance(address, str)
    }
