"""``doctor`` and ``explain`` give the same cause for a failed opt-in, in every cluster."""

from typing import NamedTuple

import pytest

from testbed.virtual.modelled_clusters import GLOBAL
from testbed.virtual.virtual_loop import in_virtual_time
from tests.integration.clustersets import cart_in_mesa
from tests.support.slow_cases import slow_after_first

THREE = ("fjord", "mesa", "tundra")
EXPORT = {"replicator.dev/export": "true"}


class Attempt(NamedTuple):
    """What mesa has in place of a global Service cart. ``export`` is a ServiceExport's metadata."""

    cause: str
    cure: str
    service: dict
    labels: dict | None = None
    export: dict | None = None
    mode: str = "service-export"


ATTEMPTS = {
    "label": Attempt("global is a label", "make it an annotation", {}, labels=GLOBAL),
    "other-name": Attempt(
        "ServiceExport/shop/cart: no Service has this name",
        "did you mean shop/cart-svc?",
        {"name": "cart-svc"},
        export={},
    ),
    "other-namespace": Attempt(
        "no Service has this name", "mean default/cart?", {"namespace": "default"}, export={}
    ),
    "misspelled": Attempt(
        "is unknown", "rename it", {"annotations": {"replicator.dev/globl": "true"}}
    ),
    "value": Attempt(
        "invalid value", 'set it to "true"', {"annotations": {"replicator.dev/global": "yes"}}
    ),
    "external-name": Attempt(
        "global has no effect on a Service of type ExternalName",
        "change its type",
        {"annotations": GLOBAL, "type": "ExternalName", "pod": None},
    ),
    "exported-external-name": Attempt(
        "it has no effect on a Service of type ExternalName",
        "change its type",
        {"type": "ExternalName", "pod": None},
        export={},
    ),
    "annotation-in-another-mode": Attempt(
        "while source.export is service-export", "create a ServiceExport", {"annotations": EXPORT}
    ),
    "export-in-another-mode": Attempt(
        "while source.export is annotated", "annotate the Service", {}, export={}, mode="annotated"
    ),
    "annotation-on-the-export": Attempt(
        "has no effect on a ServiceExport",
        "move it to the Service",
        {},
        export={"annotations": GLOBAL},
    ),
}
QUICK = ("label", "other-name")


def clear(store):
    store.remove("EndpointSlice", "shop", "cart-ipv4")
    for kind in ("Service", "ServiceExport"):
        store.remove(kind, "shop", "cart")


async def attempt_in_mesa(agents, attempt):
    store = agents.stores["mesa"]
    clear(store)
    await agents.configure("mesa", source={"export": attempt.mode})
    agents.deploy("mesa", **{"annotations": {}} | attempt.service)
    if attempt.labels:
        service = store.get("Service", "shop", "cart")
        store.put(service | {"metadata": service["metadata"] | {"labels": attempt.labels}})
    if attempt.export is not None:
        metadata = {"namespace": "shop", "name": "cart"} | attempt.export
        store.put({"kind": "ServiceExport", "metadata": metadata})


@pytest.mark.parametrize("local_pod", slow_after_first(["ready", None]), ids=["served", "unserved"])
@pytest.mark.parametrize(
    "name", [n if n in QUICK else pytest.param(n, marks=pytest.mark.slow) for n in ATTEMPTS]
)
@in_virtual_time
async def test_both_commands_give_the_cause_in_every_cluster(folder, capsys, name, local_pod):
    attempt = ATTEMPTS[name]
    async with cart_in_mesa(folder, capsys, THREE) as agents:
        agents.deploy("fjord", pod=local_pod)
        await attempt_in_mesa(agents, attempt)
        await agents.settle()
        shown, first_lines = set(), set()
        for cluster in THREE:
            for words in (["doctor"], ["explain", "shop/cart"]):
                lines = (await agents.command(*words, at=cluster)).out.splitlines()
                found = [n for n, line in enumerate(lines) if line.startswith("mesa: warning: ")]
                assert len(found) == 1, (cluster, words, lines)
                shown.add(tuple(lines[found[0] : found[0] + 2]))
                if cluster == "fjord":
                    first_lines.add(lines[0].partition(" because ")[2].partition("; failing")[0])
        [(cause, cure)] = shown
        assert (attempt.cause in cause, attempt.cure in cure) == (True, True), shown
        if not local_pod and name != "annotation-on-the-export":
            [because] = first_lines
            assert "in mesa" in because

        clear(agents.stores["mesa"])
        agents.deploy("mesa")
        await agents.settle()
        for words in (["doctor"], ["explain", "shop/cart"]):
            assert "warning" not in (await agents.command(*words)).out


@in_virtual_time
async def test_the_service_that_an_export_misses_is_explained_with_that_export(folder, capsys):
    async with cart_in_mesa(folder, capsys) as agents:
        await attempt_in_mesa(agents, ATTEMPTS["other-name"])
        await agents.settle()
        explained = await agents.command("explain", "shop/cart-svc", "-o", "json")
        [row] = explained.document["failed_opt_ins"]
        assert (row["cluster"], row["code"]) == ("mesa", "export_ignored")
        assert row["services"] == ["shop/cart"]
        remote = await agents.command("explain", "shop/cart", "--at=fjord", at="mesa")
        assert "the ServiceExport in mesa has no Service of its name" in remote.out


@in_virtual_time
async def test_doctor_names_the_failed_opt_ins_that_it_does_not_describe(folder, capsys):
    async with cart_in_mesa(folder, capsys) as agents:
        for number in range(7):
            agents.deploy("mesa", f"s{number}", annotations=EXPORT)
        await agents.settle()
        out = (await agents.command("doctor")).out
        assert out.count("create a ServiceExport") == 5
        assert "more opt-ins have no effect: shop/s5, shop/s6" in out
