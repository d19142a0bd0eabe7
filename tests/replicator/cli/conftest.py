import pytest

from tests.support.fake_views import FakeViews, ServedViews


@pytest.fixture
def served():
    with ServedViews(FakeViews()) as agent:
        yield agent
