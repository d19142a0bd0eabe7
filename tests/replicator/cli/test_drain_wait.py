"""The progress lines of `drain --wait`."""

from unittest.mock import Mock

from replicator.cli import drain_wait


def test_a_drain_prints_the_pending_writes_only_when_they_change(monkeypatch):
    progress = [{"received": True, "pending": count} for count in (3, 3, 3, 1, 1, 0)]
    client, lines = Mock(drain_progress=Mock(side_effect=progress)), []
    client.items.return_value = [{"cluster": "east", "self": True}]
    monkeypatch.setattr(drain_wait, "connect", lambda *_: client)
    monkeypatch.setattr(drain_wait, "show_note", lines.append)
    monkeypatch.setattr(drain_wait, "_POLL_SECONDS", 0)
    monkeypatch.setattr(drain_wait, "_PROGRESS_SECONDS", 0)
    drain_wait.wait_for("agent", {"cluster": "west", "service": None, "order": 1}, 300)
    assert lines == [
        "waiting for east (3 services not written yet)",
        "waiting for east (1 service not written yet)",
        "east has written the drain",
    ]
