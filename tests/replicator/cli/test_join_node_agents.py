"""Which answers to the dry run of a privileged pod say that the node agents would be refused."""

import pytest

from replicator.cli.join_check import Target
from replicator.cli.join_node_agents import NodeAgentAdmission
from replicator.errors import UnreachableError


@pytest.mark.parametrize(
    ("answer", "is_refusal"),
    [
        ('pods "a" is forbidden: violates PodSecurity "baseline:latest": host namespaces', True),
        ('admission webhook "a" denied the request: hostNetwork is not allowed', True),
        ('admission webhook "a" denied the request: invalid image crdt-replicator:dry-run', False),
        ('pods is forbidden: User "a" cannot create resource "pods"', False),
        ("Unable to connect to the server: net/http: TLS handshake timeout", False),
    ],
)
def test_only_a_policy_against_the_privileges_is_a_refusal(tmp_path, answer, is_refusal):
    def kubectl(_context, verb, *_, **__):
        if verb == "create":
            raise UnreachableError(f"kubectl create failed: {answer}", cure="")
        return ""

    values = tmp_path / "values.yaml"
    values.write_text("nodeAgent: {enabled: true}")
    admission = NodeAgentAdmission(kubectl, Target("east", "east"), values, "replicator-system")
    assert bool(admission.refusal()) == is_refusal
