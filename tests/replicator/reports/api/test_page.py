"""The web page: security headers, assets and packaging."""

import shutil
import subprocess
import sys
import zipfile
from html.parser import HTMLParser
from pathlib import Path

import aiohttp
import pytest

from replicator.reports.api.server import OperatorServer

ROOT = Path(__file__).parents[4]
PAGE = ROOT / "replicator/reports/api/page"
POLICY = {
    "default-src 'none'",
    "script-src 'self'",
    "style-src 'self'",
    "connect-src 'self'",
    "img-src 'self' data:",
    "frame-ancestors 'none'",
    "base-uri 'none'",
    "form-action 'none'",
}


class Markup(HTMLParser):
    """Collects the resources that a page loads, and its inline scripts and styles."""

    def __init__(self, text: str) -> None:
        super().__init__()
        self.loaded: list[str] = []
        self.inline: list[str] = []
        self._within = ""
        self.feed(text)

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        self._within = tag
        for name, value in attrs:
            if name in {"src", "href"} and value and not value.startswith("data:"):
                self.loaded.append(value)
            if name == "style" or name.startswith("on"):
                self.inline.append(f"{tag} {name}")

    def handle_data(self, data: str) -> None:
        if self._within in {"script", "style"} and data.strip():
            self.inline.append(data)


async def test_the_page_has_a_strict_csp_and_loads_only_its_own_assets(
    operator: OperatorServer, http: aiohttp.ClientSession
) -> None:
    async with http.get(f"http://{operator.address}/") as answer:
        assert (answer.status, answer.content_type) == (200, "text/html")
        assert set(answer.headers["Content-Security-Policy"].split("; ")) == POLICY
        assert answer.headers["X-Content-Type-Options"] == "nosniff"
        page = Markup(await answer.text())
    assert page.inline == []
    types = {}
    for path in page.loaded:
        async with http.get(f"http://{operator.address}{path}") as answer:
            assert answer.status == 200
            types[path] = answer.content_type
    scripts = {f"/{file.name}": "text/javascript" for file in PAGE.glob("*.js")}
    assert types == {"/page.css": "text/css", **scripts}


async def test_the_page_returns_403_for_a_foreign_host_header(
    operator: OperatorServer, http: aiohttp.ClientSession
) -> None:
    async with http.get(f"http://{operator.address}/", headers={"Host": "evil.example"}) as answer:
        assert answer.status == 403


@pytest.mark.extended
def test_the_page_is_in_the_wheel(tmp_path: Path) -> None:
    source = tmp_path / "source"
    for package in ("clusters", "crdt", "replicator"):
        shutil.copytree(ROOT / package, source / package)
    for name in ("pyproject.toml", "README.md", "LICENSE"):
        shutil.copy(ROOT / name, source)
    build = "from setuptools.build_meta import build_wheel; build_wheel('..')"
    subprocess.run([sys.executable, "-c", build], cwd=source, check=True, capture_output=True)
    (wheel,) = tmp_path.glob("*.whl")
    files = {Path(name).name for name in zipfile.ZipFile(wheel).namelist() if "/api/page/" in name}
    assert files == {file.name for file in PAGE.iterdir()}
