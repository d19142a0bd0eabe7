"""Each example adapter of the test kit passes, and fails once a bug is planted in it."""

import os
import shutil
import subprocess
import sys
from pathlib import Path
from typing import NamedTuple

import pytest

from crdt.testing.command import main
from tests.support.slow_cases import slow_after_first

pytestmark = pytest.mark.e2e

EXAMPLES = Path(__file__).parents[2] / "kit/examples"
INSTALL = "npm install --ignore-scripts --no-audit --no-fund"


class Example(NamedTuple):
    """The commands of an example, and the text of its source that each fault replaces."""

    build: str
    adapter: str
    source: str
    divergence: tuple[str, str]
    wrong_result: tuple[str, str]
    panic: tuple[str, str] | None = None
    test: str | None = None


CASES = {
    "yjs": Example(
        INSTALL,
        "node adapter.mjs",
        "adapter.mjs",
        ("replica.charCodeAt(0)", "1"),
        ("Math.min(index, text.length)", "0"),
    ),
    "go": Example(
        "go build",
        "./adapter",
        "main.go",
        ("max(counter[replica], sum)", "sum"),
        ("total += sum", "total = max(total, sum)"),
        ("max(counter[replica], sum)", "max(counter[replica], []int{0, 1, 2, 3}[sum])"),
        "go test",
    ),
    "rust": Example(
        "cargo build --target-dir target",
        "target/debug/adapter",
        "src/main.rs",
        ("write > self.0", "write != self.0"),
        ('request["time"]', "1"),
        ("self.0 = write;", 'self.0 = write; assert!(self.0.0 < 2, "out of range");'),
        "cargo test --target-dir target --test replay",
    ),
}


@pytest.mark.parametrize("language", slow_after_first(CASES))
def test_an_example_passes_and_a_planted_bug_breaks_a_law(language, tmp_path, monkeypatch, capsys):
    example = CASES[language]
    monkeypatch.chdir(shutil.copytree(EXAMPLES / language, tmp_path / language))
    monkeypatch.setenv("PATH", str(Path(sys.executable).parent), prepend=os.pathsep)
    monkeypatch.delenv("RUST_BACKTRACE", raising=False)
    source = Path(example.source)
    original = source.read_text("utf-8")

    def checked(*options):
        status = main(["--budget", "30", "--", *example.adapter.split(), *options])
        return status, capsys.readouterr().out

    def plant(right, wrong):
        assert right in original
        source.write_text(original.replace(right, wrong), "utf-8")
        if example.build != INSTALL:
            subprocess.run(example.build.split(), check=True)

    subprocess.run(example.build.split(), check=True)
    assert checked()[0] == 0
    if example.test:
        subprocess.run(example.test.split(), check=True)
    if language == "yjs":
        assert checked("--rich")[0] == 0

    plant(*example.divergence)
    assert checked()[0] == 1
    if example.test:
        failed = subprocess.run(example.test.split(), check=False, capture_output=True, text=True)
        assert failed.returncode != 0
        assert "is broken" in failed.stdout

    plant(*example.wrong_result)
    status, printed = checked()
    assert status == 1
    assert "the law 'meaning' is broken" in printed

    if example.panic:
        plant(*example.panic)
        status, printed = checked()
        assert status == 1
        assert "shortest history found" in printed
        assert "out of range" in printed
