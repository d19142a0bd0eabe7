import pytest

from clusters.model import ServiceKey
from replicator.reports.diagnosis.family_advice import ClientService, removal_step

DELETION = (
    "run `kubectl -n shop delete service derived-abc` in the clients' cluster, "
    "which gives the import a new clusterset IP"
)


@pytest.mark.parametrize(
    ("families", "west", "expected"),
    [
        (("IPv4", "IPv6"), ("IPv4", "IPv6"), f"stop exporting IPv4 from west, and then {DELETION}"),
        (("IPv4", "IPv6"), ("IPv6",), DELETION),
        (
            ("IPv4",),
            ("IPv4",),
            "stop exporting IPv4 from west if the clients' cluster is dual-stack",
        ),
        (("IPv4",), ("IPv6",), ""),
    ],
)
def test_import_is_recreated_only_if_it_has_the_other_family_and_no_export_restores_this_one(
    families, west, expected
):
    exported = {"west": west, "north": ("IPv6",)}
    service = ClientService(families, ServiceKey("shop", "derived-abc"), exported)
    assert removal_step(service, "IPv4") == expected
