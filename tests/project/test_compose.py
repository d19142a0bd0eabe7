"""Checks docker-compose.yml by running its commands without Docker."""

from pathlib import Path
from typing import Any

import pytest
import yaml

from replicator.address import TcpAddress
from replicator.cli.main import main
from replicator.config import load_config

ROOT = Path(__file__).parents[2]
COMPOSE: dict[str, Any] = yaml.safe_load((ROOT / "docker-compose.yml").read_text(encoding="utf-8"))
SERVICES = COMPOSE["services"]
AGENTS = {name: entry for name, entry in SERVICES.items() if "agent" in entry.get("command", [])}


def mounts(service: str) -> dict[str, str]:
    """Return a service's mount paths by volume or file name."""
    return dict(mount.split(":")[:2] for mount in SERVICES[service]["volumes"])


@pytest.fixture
def volumes(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> dict[str, Path]:
    """Run the ``certificates`` service on empty volumes, and return their directories."""
    folders = {name: tmp_path / at.lstrip("/") for name, at in mounts("certificates").items()}
    for folder in folders.values():
        folder.mkdir(parents=True)
    command = SERVICES["certificates"]["command"]
    assert main([str(tmp_path / "mesh") if word == "/mesh" else word for word in command]) == 0
    assert capsys.readouterr().err == ""
    return folders


def test_compose_gives_each_of_five_agents_its_own_config(
    volumes: dict[str, Path],
) -> None:
    assert len(AGENTS) == 5
    for name, entry in AGENTS.items():
        assert entry["command"] == ["agent", "--config", "/mesh/agent.yaml"]
        config = load_config(volumes[name] / "agent.yaml", entry["environment"])
        assert config.cluster == name
        assert config.source.kind == "simulated"
        assert {peer.url for peer in config.peers} == {
            f"https://{other}:7443" for other in AGENTS if other != name
        }
        assert config.listen == TcpAddress("0.0.0.0", 7443)
        assert config.health == TcpAddress("0.0.0.0", 7481)
        assert str(config.operator) == "127.0.0.1:7480"


def test_each_compose_agent_mounts_only_its_own_key(volumes: dict[str, Path]) -> None:
    for name in AGENTS:
        assert mounts(name) == {name: "/mesh"}
        assert list(volumes[name].rglob("*.key")) == [volumes[name] / "tls.key"]


def test_the_compose_operator_mounts_the_generated_operator_key(volumes: dict[str, Path]) -> None:
    folder = SERVICES["operator"]["environment"]["REPLICATOR_OPERATOR"]
    assert mounts("operator") == {"operator": folder}
    assert {path.name for path in volumes["operator"].iterdir()} == {
        ".gitignore",
        "ca.crt",
        "tls.crt",
        "tls.key",
    }


def test_each_compose_agent_has_a_distinct_churn_seed() -> None:
    seeds = {entry["environment"]["REPLICATOR_SOURCE_SEED"] for entry in AGENTS.values()}
    assert len(seeds) == len(AGENTS)


def test_compose_prometheus_scrapes_every_agent_and_loads_the_rules() -> None:
    files = {at: ROOT / name for name, at in mounts("prometheus").items()}
    config = yaml.safe_load(files["/etc/prometheus/prometheus.yml"].read_text(encoding="utf-8"))
    [job] = config["scrape_configs"]
    assert job["static_configs"] == [{"targets": [f"{name}:7481" for name in AGENTS]}]
    [rules] = config["rule_files"]
    assert yaml.safe_load(files[f"/etc/prometheus/{rules}"].read_text(encoding="utf-8"))["groups"]


def test_compose_grafana_provisions_prometheus_and_the_dashboard() -> None:
    files = {at: ROOT / name for name, at in mounts("grafana").items()}
    folder = "/etc/grafana/provisioning"
    [source], [provider] = (
        yaml.safe_load(files[f"{folder}/{kind}/replicator.yaml"].read_text(encoding="utf-8"))[key]
        for kind, key in (("datasources", "datasources"), ("dashboards", "providers"))
    )
    assert source["url"] == "http://prometheus:9090"
    dashboard = files[f"{provider['options']['path']}/replicator.json"]
    assert yaml.safe_load(dashboard.read_text(encoding="utf-8"))["uid"] == "replicator"
