"""The status page of a large clusterset in a real Chromium."""

import pytest

from tests.e2e.status_page import IN_CHROMIUM
from tests.support.browser import browsing
from tests.support.fake_views import FakeViews, ServedViews, cluster, peer

pytestmark = IN_CHROMIUM
OVERLAPS = """(() => {
  const boxes = [...document.querySelectorAll('#map text, #map circle')]
    .map((one) => [one, one.getBoundingClientRect()]).filter(([, box]) => box.width);
  const meet = (a, b) => a.left < b.right && b.left < a.right
    && a.top < b.bottom && b.top < a.bottom;
  return boxes.filter(([one, a]) => boxes.some(
    ([other, b]) => one.parentNode != other.parentNode && meet(a, b))).length;
})()"""


class Fleet(FakeViews):
    """Every cluster serves shop/web and would lose it. The last one's agent is down."""

    def __init__(self, count):
        super().__init__()
        names = self.names = [f"prod-ap-southeast-{number:02}" for number in range(count)]
        self.status_document["agent"]["cluster"] = names[0]
        self.status_document["clusters"] = [cluster(name, self=name == names[0]) for name in names]
        down = peer(names[-1], state="unreachable", unreachable_seconds=600)
        self.status_document["peers"] = [*map(peer, names[1:-1]), down]
        self.unlinked = {names[-1]}
        offer = {"cluster": names[0], "exported": True, "endpoints": 3, "ready": 3}
        self.service_rows = [{"namespace": "shop", "service": "web", "clusters": [offer]}]

    def explain(self, key, address):
        zones = [{"zone": zone, "state": "active"} for zone in "abc"]
        part = {"state": "active", "reason": "", "zones": zones, "message": ""}
        route = {"message": "spread", "clusters": [part | {"cluster": n} for n in self.names]}
        return super().explain(key, address) | {"routes": [route]}

    def impact(self, *_):
        row = {"namespace": "shop", "service": "web", "output": "global"}
        return super().impact() | {"items": [row | {"effect": "lost", "after": []}]}


@pytest.mark.parametrize("count", [13, 30, 40, 41])
async def test_labels_do_not_overlap_and_faults_come_first(tmp_path, count):
    views = Fleet(count)
    with ServedViews(views) as served:
        async with browsing(tmp_path) as tab:
            await tab.open(f"http://{served.address}/")
            await tab.until("document.querySelector('td[data-traffic=active]')")
            assert await tab.value(OVERLAPS) == 0
            assert await tab.value("$('map').checkVisibility()") == (count <= 40)
            assert await tab.value("$('clusters').rows[0].cells[0].innerText") == views.names[-1]
            await tab.value("$('clusters').rows[2].querySelector('button').click()")
            total = f"Checked {count - 2} of {count - 1} clusters. 1 service would be lost"
            await tab.until(f"$('detail-body').innerText.includes('{total}: shop/web.')")
            await tab.until(f"$('what-if').innerText.includes('Could not check {views.names[-1]}')")
            assert not await tab.value("$('what-if').querySelectorAll('[open]').length")
