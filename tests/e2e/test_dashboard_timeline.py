"""The dashboard's timeline, at the steps that Grafana chooses for short and long ranges."""

import json

import pytest

from tests.e2e.promtool import RULES, Scrapes

pytestmark = [pytest.mark.e2e, pytest.mark.slow]
SCRAPE_SECONDS = 30
LEVELS = {"failover": 1, "last_resort": 2, "no_endpoints": 3}


@pytest.mark.parametrize("step", [15, 60, 300, 3600])
def test_an_outage_of_one_scrape_shows_at_any_step_and_then_ends(promtool, tmp_path, step):
    panels = json.loads(RULES.with_name("dashboard.json").read_text())["panels"]
    [panel] = (panel for panel in panels if panel["title"] == "Timeline of affected services")
    query = panel["targets"][0]["expr"].replace("$__interval", f"{step}s")
    rounds = max(1, step // SCRAPE_SECONDS)
    scrapes = Scrapes(SCRAPE_SECONDS)
    expected = {}
    scrapes.next_round()
    for number in range(rounds):  # Each service has its outage in another part of the step.
        outcome = list(LEVELS)[number % len(LEVELS)]
        labels = f'name="shop/web-{number}",outcome="{outcome}"'
        scrapes.add(f"replicator_service_route{{{labels}}} 1\n".encode(), local_cluster="east")
        expected[f"shop/web-{number}"] = LEVELS[outcome]
        scrapes.next_round()
    scrapes.next_round()

    end = rounds * SCRAPE_SECONDS
    shown = scrapes.query(promtool, tmp_path, query, end if step > SCRAPE_SECONDS else end + step)
    assert {labels["name"]: level for labels, level in shown} == expected
    assert scrapes.query(promtool, tmp_path, query, end + SCRAPE_SECONDS + 2 * step) == []
