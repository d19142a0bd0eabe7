"""The bounded list of an agent's problems."""

from clusters.runtime.problem import Problem
from replicator.reports.views.health import readable


def test_many_problems_of_one_namespace_leave_room_for_those_of_another():
    names = [*(f"ci/app{number}" for number in range(30)), "shop/cart"]
    shown = readable(Problem("write_refused", name, services=(name,)) for name in names)
    assert [problem.message for problem in shown[:3]] == ["ci/app0", "shop/cart", "ci/app1"]
    assert (len(shown), shown[-1].count) == (21, 11)
