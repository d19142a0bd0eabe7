"""The fleet benchmark: its fleets, its verdicts, and one short run of whole agents."""

import pytest

from bench.fleet import report
from bench.fleet.__main__ import main
from bench.fleet.faults import FAULTS
from bench.fleet.layout import FLEETS
from bench.fleet.targets import figures
from bench.results import Results
from bench.usage import Usage


@pytest.mark.parametrize("size", ["20", "200", "2000"])
def test_a_fleet_has_ten_pods_per_service(size):
    sizes = FLEETS[size].sizes()
    assert (len(sizes), sum(sizes)) == (int(size), 10 * int(size))


def test_every_fault_has_a_row():
    assert {figure.scenario for figure in figures("200")} >= FAULTS.keys()


def test_an_address_is_in_use_until_no_slice_lists_it_as_ready():
    def listing(name, *, ready):
        endpoint = {"addresses": ["10.0.0.1"], "conditions": {"ready": ready}}
        return {"metadata": {"namespace": "shop", "name": name}, "endpoints": [endpoint]}

    usage = Usage(iter([1.0, 7.0]).__next__)
    usage.note("ADDED", listing("a", ready=True))
    usage.note("ADDED", listing("b", ready=True))
    usage.note("MODIFIED", listing("a", ready=False))
    assert (usage.count(["10.0.0.1"]), usage.last_change(["10.0.0.1"], since=5)) == (1, 0)
    usage.note("DELETED", listing("b", ready=True))
    assert (usage.count(["10.0.0.1"]), usage.last_change(["10.0.0.1"], since=5)) == (0, 2)


def run(failover):
    return {"dead": 30, "left": 4, "failover": failover, "recovery": 11}


@pytest.mark.parametrize(
    ("size", "scenario", "times", "measured", "met"),
    [
        ("200", "node", [10, 4.5], "4.5 to 10 s", True),
        ("200", "node", [10.01], "10.01 s", False),
        ("200", "node", [5, None], "5 s; 4 of 30 still used after 120 s", False),
        ("2000", "node", [20], "20 s", True),
        ("2000", "zone", [20], "20 s", None),
        ("200", "large-pod", [24], "24 s", False),
        ("200-full", "large-pod", [24], "24 s", True),
    ],
)
def test_a_row_compares_its_worst_run_with_its_fleets_target(size, scenario, times, measured, met):
    runs = {report.scenario_name(size, scenario): [run(one) for one in times]}
    row, _ = report.cells(runs)
    assert (row.measured, row.met) == (measured, met)


def test_a_scenario_that_no_selected_fleet_can_run_is_rejected(capsys):
    with pytest.raises(SystemExit):
        main(["--fleet", "200-full", "--scenario", "standby-pod"])
    assert "standby-pod needs one of these fleets: 20, 200" in capsys.readouterr().err


@pytest.mark.slow
def test_a_small_fleet_leaves_a_dark_region_and_returns_to_it(tmp_path, capsys):
    words = ["--fleet", "20", "--scenario", "region", "--seeds", "0", "--out", str(tmp_path)]
    assert main(words) == 0
    [result] = Results(tmp_path, "fleet").runs["20_region"]
    assert min(result["dead"], result["failover"], result["recovery"]) > 0
    assert f"| Region goes dark | {result['failover']:g} s | 6 s |" in capsys.readouterr().out


@pytest.mark.covers("PM11")
@pytest.mark.slow
@pytest.mark.timeout(1200)
@pytest.mark.parametrize(
    ("fleet", "scenarios"),
    [
        ("200", "region zone node service large-pod loss"),
        ("200-full", "large-pod"),
        ("2000", "node"),
    ],
)
def test_each_fault_is_left_within_its_documented_bound(tmp_path, fleet, scenarios):
    """The times are virtual, so they do not depend on the machine."""
    options = ["--fleet", fleet, "--scenario", *scenarios.split(), "--seeds", "0"]
    assert main([*options, "--out", str(tmp_path)]) == 0
