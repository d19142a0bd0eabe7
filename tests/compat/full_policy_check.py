"""Prints ``network_policies`` with every list filled, which a command does only in Kubernetes.

The module runs as a script against an earlier release, so it imports nothing from ``tests``.
"""

import json

from replicator.cli.console.policy_check import policies_json
from replicator.reports.diagnosis.policies.report import BlockingPolicy, ClosedService, PolicyReport

SERVICES, CLUSTERS = ("shop/cart",), ("east",)
FIX = {"manifest": {}, "others": ("shop/batch",), "other_count": 1}
REPORT = PolicyReport(
    "west",
    blocking=(
        BlockingPolicy("shop/out", ("shop/web",), 1, SERVICES, SERVICES, CLUSTERS, {}, **FIX),
    ),
    closed=(ClosedService("shop/in", "shop/cart", ("8080",), CLUSTERS, certain=True, **FIX),),
    unchecked="a reason",
    others=CLUSTERS,
    unread_kinds=("AdminNetworkPolicy",),
)

if __name__ == "__main__":
    print(json.dumps(policies_json(REPORT)))  # noqa: T201
