"""Which pairs of clusters the text of `lag` shows."""

from unittest.mock import Mock

from tests.replicator.cli.command import run


def serve(monkeypatch, count, silent=()):
    """The latency from cluster A to B is 30 A + B ms. Cluster 0 has made no change."""

    def connect(_agent, at="c0"):
        rows = [
            {
                "cluster": f"c{n}",
                "self": f"c{n}" == at,
                "state": "stale" if n in silent else "fresh",
                "staleness_seconds": 100 + n if n in silent else 1,
                "convergence_ms": {"p99": 30 * n + int(at[1:])} if n else None,
            }
            for n in range(count)
        ]
        return Mock(items=lambda _: rows, clusters=lambda _: rows)

    monkeypatch.setattr("replicator.cli.all_agents.connect", connect)


def pairs(done):
    return [tuple(line.split()[:2]) for line in done.out.splitlines() if line.startswith("c")]


def test_lag_lists_all_pairs_by_name_for_up_to_six_clusters(monkeypatch, capsys):
    serve(monkeypatch, 6)
    done = run(capsys, "lag")
    assert pairs(done) == [(f"c{a}", f"c{b}") for a in range(6) for b in range(6) if a != b]
    assert "more" not in done.out
    serve(monkeypatch, 7)
    assert "12 more pairs" in run(capsys, "lag").out


def test_lag_shows_the_slowest_pairs_of_thirty_clusters_and_counts_the_rest(monkeypatch, capsys):
    serve(monkeypatch, 30)
    done = run(capsys, "lag")
    assert pairs(done) == [*(("c29", f"c{n}") for n in range(28, -1, -1)), ("c28", "c29")]
    assert "840 more pairs, with a P99 of at most 867" in done.out
    assert len(pairs(run(capsys, "lag", "-o", "wide"))) == 870
    assert len(run(capsys, "lag", "-o", "json").document["items"]) == 870


def test_silent_clusters_come_first_but_hide_neither_each_other_nor_slow_pairs(monkeypatch, capsys):
    serve(monkeypatch, 30, silent=(0, 1))
    done = run(capsys, "lag")
    assert [origin for origin, _ in pairs(done)[:2]] == ["c1", "c0"]
    assert ("c29", "c28") in pairs(done)
    assert "Heartbeats are late in 43 of them." in done.out
