"""Builds NetworkPolicies and the cluster that they apply to."""

from replicator.reports.diagnosis.policies.check import check
from testbed.policy_objects import (
    block,
    endpoint_slice,
    namespace,
    pod,
    policy,
    service,
    to_namespace,
)

SHOP = {"to": [to_namespace("shop")]}
WEST = block("10.2.0.0/16")


class Cluster(dict):
    """East, where front/web-0 calls shop/cart. West has two pods of it on standby."""

    def __init__(self, *policies):
        super().__init__(
            networkpolicies=list(policies),
            namespaces=[namespace("front", team="a"), namespace("shop", team="b")],
            pods=[
                pod("front/web-0", "10.1.0.5", app="web"),
                pod("shop/cart-0", "10.1.1.5", ports={"api": 8080}, app="cart"),
            ],
            services=[service("shop/cart")],
            endpointslices=[
                endpoint_slice("shop/cart", ["10.1.1.5"]),
                endpoint_slice("shop/cart", ["10.2.0.7", "10.2.3.7"], source="west"),
            ],
        )

    def blocking(self, networks=None, scope=None):
        return check("east", self.__getitem__, networks or {}, scope).blocking

    def named(self):
        return [row.policy for row in self.blocking()]

    def without_local_pods(self):
        del self["pods"][1], self["endpointslices"][0]
        return self


def egress(*rules, name="out"):
    return policy(f"front/{name}", egress=list(rules))


def ports(*entries):
    return {"ports": [one if isinstance(one, dict) else {"port": one} for one in entries]}


def expression(key, operator, *values):
    return {"matchExpressions": [{"key": key, "operator": operator, "values": list(values)}]}
