"""``replicator demo`` with real agents."""

import re
import signal
import subprocess
import sys

import pytest

from replicator.cli.main import main
from replicator.lab.demo.world import DemoWorld

SMALL = ("demo", "--regions=2", "--seconds=10", "--no-wan")


@pytest.mark.slow
def test_demo_exits_with_1_if_clients_do_not_fail_over(monkeypatch, capsys):
    set_stopped = DemoWorld.set_stopped

    async def stop_everywhere(world, _):
        await set_stopped(world, list(world.regions))
        monkeypatch.setattr("replicator.lab.demo.stage.PATIENCE_SECONDS", 1.0)

    monkeypatch.setattr(DemoWorld, "set_stopped", stop_everywhere)
    assert main(SMALL) == 1
    out, err = capsys.readouterr()
    assert "no failover within" in err
    assert re.search(r"^us-east-1 .*x", out, re.MULTILINE)


@pytest.mark.slow
def test_demo_shows_each_failover_and_exits_with_0(capsys):
    assert main(SMALL) == 0
    pods, dark, returns, drain = capsys.readouterr().out.splitlines()[-7:-3]
    assert "failover in" in pods
    assert "failover in" in dark
    assert "converged in" in returns
    assert drain.endswith(" 0 failed requests")


@pytest.mark.slow
def test_playground_commands_move_traffic_when_pasted():
    command = (sys.executable, "-m", "replicator", "demo", "--keep", "--regions=3", "--no-wan")
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as demo:

        def read_until(text):
            lines = []
            while not lines or text not in lines[-1]:
                lines.append(demo.stdout.readline())
                assert lines[-1], lines
            return lines

        def paste(line):
            script = "".join([*exports, line])
            return subprocess.check_output(("/bin/sh", "-ec", script), text=True)

        try:
            commands = [
                one for one in read_until('rm -f "$FAULTS/stop') if re.match("  [a-z]", one)
            ]
            *exports, stop, zone, cut, reconnect, drain, explain, undrain, start = commands
            for line, effect in [
                (stop, "Virginia go to Oregon."),
                (zone, "us-west-2a is cut off"),
                (cut, "Virginia go to Ireland."),
                (reconnect, "Virginia go to Ireland and Oregon."),
                (drain, "Virginia go to Ireland."),
            ]:
                paste(line)
                read_until(effect)
            assert "us-west-2 is drained" in paste(explain)
            paste(undrain)
            read_until("Oregon.")
            paste(start)
            read_until("and Virginia.")
        finally:
            demo.send_signal(signal.SIGINT)
            demo.communicate()
    assert demo.returncode == 0
