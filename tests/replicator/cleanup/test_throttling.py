"""The uninstall hook on an API server that throttles or is slow."""

import random
import re

import pytest

from clusters.kubernetes.api_errors import ApiStatus
from clusters.kubernetes.client import ApiRefusedError
from replicator.cleanup.__main__ import report
from testbed.virtual.virtual_loop import in_virtual_time
from tests.support.slow_cases import slow_after_first

from .fake_api import Api

pytestmark = pytest.mark.extended


class BusyApi(Api):
    """Holds many slices, and answers 429 within 2 ms whenever ``throttles`` says so."""

    def __init__(self, slices=5000):
        super().__init__()
        self.latency = 0.02
        self.page_size = 500
        self.throttles = lambda _method, _path: False
        self.rejection = ApiStatus(429, "TooManyRequests", retry_after=1)
        self.rejected_at = []
        self.in_flight = 0
        self.most_in_flight = 0
        self._began = self.clock.monotonic()
        for number in range(slices):
            self.add_slice(name=f"cart-{number}")

    @property
    def elapsed(self):
        return self.clock.monotonic() - self._began

    async def call(self, method, path, **options):
        if self.throttles(method, path):
            self.rejected_at.append(self.elapsed)
            await self.clock.sleep(0.002)
            raise ApiRefusedError(self.rejection)
        self.in_flight += 1
        self.most_in_flight = max(self.most_in_flight, self.in_flight)
        try:
            return await super().call(method, path, **options)
        finally:
            self.in_flight -= 1


@pytest.mark.parametrize("retry_after", [None, 32])
@in_virtual_time
async def test_a_server_with_one_seat_is_not_flooded(retry_after):
    api = BusyApi()
    api.rejection = ApiStatus(429, retry_after=retry_after)
    api.throttles = lambda _method, _path: api.in_flight > 0
    sweep = await api.clean_up()
    assert not api.objects
    assert not sweep.left
    assert len(api.rejected_at) < (500 if retry_after else 2500)


@pytest.mark.parametrize(("share", "seconds"), slow_after_first([(0.1, 17), (0.3, 46), (0.5, 150)]))
@in_virtual_time
async def test_rejections_that_others_cause_slow_the_clean_up_little(share, seconds):
    api = BusyApi()
    chance = random.Random(1)
    api.throttles = lambda _method, _path: chance.random() < share
    sweep = await api.clean_up()
    assert not api.objects
    assert not sweep.left
    assert api.elapsed < seconds
    assert api.most_in_flight <= 16


@pytest.mark.parametrize("throttled", ["GET", "DELETE"])
@in_virtual_time
async def test_a_throttled_request_is_repeated_only_after_retry_after(throttled):
    api = BusyApi(slices=1)
    api.rejection = ApiStatus(429, retry_after=20)
    api.throttles = lambda method, _path: method == throttled and api.elapsed < 19
    await api.clean_up()
    assert not api.objects
    assert len(api.rejected_at) == 1


@in_virtual_time
async def test_a_server_that_rejects_everything_is_reported_within_a_minute():
    api = BusyApi(slices=1)
    api.throttles = lambda _method, _path: True
    sweep = await api.clean_up()
    assert "Left all objects: 429 TooManyRequests" in report(sweep)
    assert api.elapsed < 60


@pytest.mark.parametrize(
    ("path_end", "message"), [("/cart-0", ""), ("/endpointslices", "storage is (re)initializing")]
)
@in_virtual_time
async def test_one_object_or_kind_that_is_always_throttled_does_not_save_the_others(
    path_end, message
):
    api = BusyApi(slices=1)
    api.add_companion()
    api.rejection = ApiStatus(429, message=message)
    api.throttles = lambda _method, path: path.endswith(path_end)
    sweep = await api.clean_up()
    assert list(api.objects) == ["endpointslices/shop/cart-0"]
    assert re.search("Left .*EndpointSlice.*: 429", report(sweep))


@in_virtual_time
async def test_the_report_after_a_timeout_counts_what_is_left():
    api = BusyApi()
    api.latency = 1
    sweep = await api.clean_up()
    assert 0 < len(api.objects) < 5000
    assert report(sweep).splitlines()[:-1] == [
        f"Deleted {5000 - len(api.objects)} of the objects that Replicator's agents wrote.",
        "Left any objects that were not listed: time ran out",
        f"Left up to {len(api.objects)} listed objects: time ran out",
    ]


@in_virtual_time
async def test_the_report_names_only_a_few_of_many_blocked_objects():
    api = BusyApi(slices=50)
    api.refuses = lambda method, key: method == "DELETE" or key == "serviceimports"
    lines = report(await api.clean_up()).splitlines()
    assert len(lines) == 13
    assert lines[-3].startswith("Left any ServiceImport: 403")
    assert lines[-2] == "Left 41 more."
