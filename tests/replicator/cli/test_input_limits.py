"""Large and hostile files, with the commands' memory and CPU time capped."""

import json
import resource
import subprocess
import sys

import pytest
import yaml

from tests.clusters.makers import slice_of

pytestmark = pytest.mark.linux("RLIMIT_AS")


def capped(*arguments, megabytes=600):
    def cap():
        resource.setrlimit(resource.RLIMIT_AS, (megabytes << 20, megabytes << 20))
        resource.setrlimit(resource.RLIMIT_CPU, (60, 60))

    command = [sys.executable, "-m", "replicator", *map(str, arguments)]
    return subprocess.run(command, capture_output=True, text=True, preexec_fn=cap, check=False)


@pytest.mark.extended
@pytest.mark.parametrize(
    ("command", "message"),
    [(("encode", "--cluster=east"), "limit of 2 GiB"), (("config", "check"), "limit is 262144")],
)
def test_a_huge_file_is_refused_without_being_read(tmp_path, command, message):
    with (tmp_path / "huge.yaml").open("wb") as file:
        file.truncate(3 << 30)
    done = capped(*command, tmp_path / "huge.yaml")
    assert (done.returncode, message in done.stderr) == (2, True), done.stderr


@pytest.mark.extended
def test_running_out_of_memory_is_one_line():
    done = capped("snapshot", "show", "/dev/zero")
    assert (done.returncode, "out of memory" in done.stderr) == (2, True), done.stderr
    assert "Traceback" not in done.stderr


@pytest.mark.extended
def test_aliases_of_a_long_string_are_refused(tmp_path):
    path = tmp_path / "aliases.yaml"
    path.write_text(f"a: &a {'x' * 100_000}\nentries: [{'*a,' * 30_000}]\n")
    done = capped("snapshot", "show", path)
    assert (done.returncode, "aliases expand" in done.stderr) == (2, True), done.stderr


@pytest.mark.slow
def test_each_warning_has_its_own_line_number(tmp_path):
    items = [slice_of(f"cart-{number}") for number in range(20)]
    for number, item in enumerate(items):
        item["endpoints"] = [{"addresses": [f"bad-{number}"]}]
    document = {"apiVersion": "v1", "kind": "List", "items": items}
    for name, text in (("a.json", json.dumps(document, indent=2)), ("a.yaml", yaml.dump(document))):
        (tmp_path / name).write_text(text)
        lines = [number for number, line in enumerate(text.split("\n"), 1) if "bad-" in line]
        warnings = capped("encode", "--cluster=east", tmp_path / name).stderr
        assert [line for line in lines if f"{name}:{line}:" not in warnings] == []
