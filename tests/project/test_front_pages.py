"""The README shows real output and the published figures."""

import re
from pathlib import Path

import pytest

from crdt.testing import LawBroken
from testbed.virtual.agent_harness import AgentHarness
from testbed.virtual.virtual_loop import in_virtual_time

ROOT = Path(__file__).parents[2]
README = (ROOT / "README.md").read_text("utf-8")
FAULTS = {
    "local pods die": "Local pods die while no agent runs (nftables)",
    "region goes down | 4": "Region goes dark",
    "region goes down ([applying the changes alone]": "At 200 services, a region goes dark",
    "zone is unreachable": "One remote zone is unreachable, its pods still Ready",
    "pod is dead": "One remote pod is dead but Ready, with 20 services in use",
}
"""Words from each row of the README's table, and the row of the results that it repeats."""
_TIME = re.compile(r"\d{4}-\d\d-\d\dT[\d:.]+Z")


def block(page, language, containing):
    blocks = re.findall(rf"^```{language}\n(.*?)^```", page, re.DOTALL | re.MULTILINE)
    (found,) = (one for one in blocks if containing in one)
    return found


def test_the_convergence_example_fails_with_the_counterexample_shown():
    with pytest.raises(LawBroken) as raised:
        exec(block(README, "python", "check_laws"), {"__name__": "page"})  # noqa: S102 - our page
    for part in block(README, "text", "is broken").split("...\n"):
        assert part in f"{raised.value}\n"


@pytest.mark.extended
@in_virtual_time
async def test_doctor_prints_the_lines_shown_when_a_region_goes_dark(tmp_path_factory, capsys):
    folder = tmp_path_factory.mktemp("w")  # Short enough for Unix sockets.
    async with AgentHarness(folder, ("east", "north", "west"), capsys, probes=True) as agents:
        agents.deploy_everywhere("cart", "pay")
        agents.deploy("west", "ledger")
        await agents.settle()
        agents.faults.drop_uplink("west")
        agents.cut_links("west")
        await agents.clock.sleep(25)
        printed = (await agents.command("doctor", at="east")).out
    shown = block(README, "text", "cluster west")
    assert _TIME.sub("", printed).startswith(_TIME.sub("", shown)), f"it prints:\n{printed}"


def test_the_failover_times_repeat_the_benchmarks_medians_and_name_their_release():
    section = (ROOT / "docs/results/failover.md").read_text("utf-8").split("\n## ")[0]
    table = README.split("New connections fail for")[1].split("\n\n")[0]
    shown = re.findall(r"^\| (.+) \| ([\d.]+) s \|$", table, re.MULTILINE)
    assert len(shown) == len(FAULTS)
    # The table has a column of releases if they differ, and a footnote otherwise.
    releases = set(re.findall(r"Release: (\d+\.\d+\.\d+)", section))
    for (label, seconds), (words, measurement) in zip(shown, FAULTS.items(), strict=True):
        row = re.search(
            rf"^\| {re.escape(measurement)} \| ([\d.]+) s median.*", section, re.MULTILINE
        )
        assert words in label
        assert float(seconds) == pytest.approx(float(row[1]), abs=0.051)
        floors = re.findall(r"([\d.]+) s with bare writes", row[0])
        assert re.findall(r"takes Kubernetes ([\d.]+) s", label) == floors
        releases.update(re.findall(r"\| (\d+\.\d+\.\d+)", row[0]))
    method = README.split("Each figure is the median")[1].split("\n\n")[0]
    assert releases
    assert set(re.findall(r"release (\d+\.\d+\.\d+)", method)) == releases


def test_the_times_of_pooled_clients_repeat_the_results():
    results = (ROOT / "docs/results/open-connections.md").read_text("utf-8")
    table = README.split("Pooled clients have moved after")[1].split("\n\n")[0]
    measurements = (
        "A region goes dark (iptables)",
        "All local pods turn unready, no annotation",
        "Local pods return, no annotation (nftables)",
    )
    for seconds, measurement in zip(re.findall(r"[\d.]+ s", table), measurements, strict=True):
        assert re.search(rf"\| {re.escape(measurement)} \| [\d.]+ s to {seconds} ", results)


def test_the_comparison_with_etcd_repeats_the_benchmark_and_names_its_release():
    results = (ROOT / "docs/results/benchmarks.md").read_text("utf-8")
    section = results.split("## Replication latency")[1].split("\n## ")[0]
    release = re.search(r"Release: (\S+)\.", section)[1]
    for shown, measured in (
        ("Network delay alone", "Network delay alone"),
        ("Replicator", "replicator, 1/s"),
        ("etcd", "etcd, 1/s"),
    ):
        row = re.search(rf"^\| {measured} \| (.*) \|$", section, re.MULTILINE)[1]
        p50, _, p99, _, _, size, *_ = row.split(" | ")
        assert f"| {shown} | {p50} | {p99} | {size} |" in README
    assert f"release {release}" in README


def test_shell_examples_have_no_comments_which_zsh_would_pass_as_arguments():
    commented = [
        f"{page.name}: {line}"
        for page in (
            *ROOT.glob("*.md"),
            *ROOT.glob("kit/*.md"),
            *ROOT.glob("docs/**/*.md"),
        )
        for commands in re.findall(r"```sh\n(.*?)```", page.read_text("utf-8"), re.DOTALL)
        for line in commands.splitlines()
        if re.search(r"(^|\s)#", line)
    ]
    assert not commented
