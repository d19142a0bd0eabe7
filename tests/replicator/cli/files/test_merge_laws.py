"""The CRDT kit checks ``snapshot merge``, with documents as the replicas' states."""

import pytest
from hypothesis import strategies as st

from crdt.testing import Budget, Crdt, check_laws, operation
from replicator.cli.files.merge import document_of, merge
from replicator.cli.files.state import read_state
from replicator.formats.snapshot import entry_json
from replicator.gossip.origins.decisions import FORGOTTEN, MEMBER, Subject
from tests.support.decisions import decision


def merged(*documents):
    return document_of(merge([read_state(one, "a file") for one in documents], wall_ns=1))


def publish(document, cluster, edit, *, new_epoch=False):
    """Replace a cluster's entries with ``edit(entries, stamp)``. A new epoch resets the clock."""
    origins = {row["cluster"]: row for row in document.get("origins", ())}
    if any(row["element"][1] == cluster for row in document.get("kept_decisions", ())):
        return document  # It has left.
    origins.setdefault(cluster, {"epoch": "1", "stamp": f"{cluster}:0"})
    epoch, stamp = int(origins[cluster]["epoch"]), int(origins[cluster]["stamp"].split(":")[1])
    epoch, stamp = (epoch + 1, 1) if new_epoch else (epoch, stamp + 1)
    origins[cluster] = {"cluster": cluster, "epoch": str(epoch), "stamp": f"{cluster}:{stamp}"}
    own = [row for row in document["entries"] if row["element"][1] == cluster]
    entries = [row for row in document["entries"] if row not in own] + edit(own, stamp)
    return merged(document | {"origins": [*origins.values()], "entries": entries})


def writing(op):
    def write(document, at, service):
        cluster = at.replica.lower()
        element = ["export", cluster, "shop", service]

        def edit(rows, stamp):
            row = {"element": element, "op": op, "tag": f"{cluster}:{stamp}"}
            return [*(one for one in rows if one["element"] != element), row]

        return publish(document, cluster, edit)

    return operation(write, st.sampled_from(["cart", "pay"]))


def collect(document, at):
    return publish(document, at.replica.lower(), lambda rows, _: [r for r in rows if r["present"]])


def lose_disk(document, at):
    return publish(document, at.replica.lower(), lambda *_: [], new_epoch=True)


def leave(document, at):
    cluster = at.replica.lower()
    made = decision(MEMBER, Subject(cluster), FORGOTTEN)

    def edit(rows, stamp):
        return [*rows, entry_json((made.element(cluster), stamp, 0, made.value))]

    return publish(document, cluster, edit)


def exported(done):
    """Replay each cluster's own operations in order."""
    services = set()
    left = {did.at.replica.lower() for did in done if did.name == "leave"}
    for did in sorted(done, key=lambda did: did.number):
        cluster = did.at.replica.lower()
        if did.name == "add":
            services.add((cluster, *did.arguments))
        elif did.name == "remove":
            services.discard((cluster, *did.arguments))
        elif did.name == "lose_disk":
            services = {one for one in services if one[0] != cluster}
    return frozenset(one for one in services if one[0] not in left)


def present(document):
    return frozenset(tuple(row["element"][1::2]) for row in document["entries"] if row["present"])


MERGE = Crdt(
    name="snapshot merge",
    new=lambda _: {"entries": []},
    merge=merged,
    operations={
        "add": writing("add"),
        "remove": writing("remove"),
        **{one.__name__: operation(one) for one in (collect, lose_disk, leave)},
    },
    view=present,
    equal=lambda one, other: one == other,
    meaning=exported,
)


@pytest.mark.extended
@pytest.mark.parametrize("examples", [5, pytest.param(40, marks=pytest.mark.slow)])
def test_merge_obeys_the_crdt_laws_across_collection_epochs_and_forgetting(examples):
    check_laws(MERGE, budget=Budget(examples=examples, longest=20))
