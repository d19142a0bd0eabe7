"""The named phases give the order and the priorities of the lists that they replace."""

from random import Random

import pytest

from clusters.model import ChangeOp, Priority, SliceChange
from replicator.controllers.write_order import ordered
from replicator.routing.model import Reason, State
from tests.replicator.controllers import former_write_order
from tests.replicator.controllers.slice_writes import Write, part, plan

NAMES = "east", "west", "north", "south"


@pytest.mark.slow
def test_generated_plans_have_the_former_order_and_priorities():
    rng = Random(0)

    def letters():
        case = rng.choice([str.upper, str.upper, str.upper, str.lower, str.title])
        some = "".join(rng.sample("abcdef", rng.randrange(6)))
        return None if rng.random() < 0.15 else case(some)

    for _ in range(100_000):
        clusters = {
            name: part(
                rng.choice([State.ACTIVE, *State]),
                rng.choice([*Reason, *[Reason.FAILOVER] * 10]),
                unreachable_zones=("a",) * (rng.random() < 0.2),
            )
            for name in rng.sample(NAMES, rng.randint(2, 4))
        }
        count = rng.randrange(10)
        writes = [Write(f"s{n}", rng.choice(NAMES), letters(), letters()) for n in range(count)]
        changes, *rest = plan(writes, clusters)
        changes.insert(rng.randint(0, count), SliceChange(ChangeOp.UPDATE, {"kind": "Service"}))
        changes = [one.with_priority(rng.choice([Priority.LIVE, Priority.BULK])) for one in changes]
        options = {"writes_local": rng.random() < 0.5, "impaired": NAMES[: rng.randrange(3)]}
        new, old = (f(changes, *rest, **options) for f in (ordered, former_write_order.ordered))
        assert [(w.manifest, w.priority) for w in new] == [(w.manifest, w.priority) for w in old]
