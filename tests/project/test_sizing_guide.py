"""The sizing guide's memory estimate covers what the benchmarks measured."""

import re
from pathlib import Path

import pytest

from bench.results import RECORDED, Results

DOCS = Path(__file__).parents[2] / "docs"
GUIDE = (DOCS / "operations/sizing.md").read_text("utf-8")
IMPORTING = "ten peers", "exports", "probes"


def estimate(endpoints, terms):
    """Add up the guide's amounts that mention these terms, in MiB."""
    amounts = re.findall(r"^- \D*([\d.]+) ([KM])iB (.*)$", GUIDE, re.MULTILINE)
    return sum(
        float(amount) * (endpoints / 1024 if unit == "K" else 1)
        for amount, unit, purpose in amounts
        if any(term in purpose for term in terms)
    )


@pytest.mark.parametrize(
    ("path", "terms"),
    [
        (("scale", "plain"), IMPORTING),
        (("scale", "xds"), (*IMPORTING, "xDS")),
        (("slices",), (*IMPORTING, "writes", "kubeconfig")),
    ],
    ids=["no-output", "xds", "slices"],
)
def test_the_estimate_without_headroom_covers_the_peak_memory_at_every_size(path, terms):
    part, *keys = path
    [runs] = Results(RECORDED, "benchmarks").runs[part]
    del runs["about"]
    for key in keys:
        runs = runs[key]
    assert runs
    for endpoints, run in runs.items():
        assert run["peak_mebibytes"] <= estimate(int(endpoints), terms), f"{endpoints} endpoints"


@pytest.mark.parametrize(("size", "term"), [("large", "not shared"), ("filtered", "filter")])
def test_the_estimate_covers_the_memory_that_unshared_endpoints_add(size, term):
    [run] = Results(RECORDED, "benchmarks").runs["unshared"]
    added = run[size]["peak_mebibytes"] - run["small"]["peak_mebibytes"]
    assert added <= estimate(run["endpoints"], [term])
