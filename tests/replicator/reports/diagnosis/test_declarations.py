"""The tables of codes and reasons are complete."""

from pathlib import Path

from clusters.runtime import codes
from deploy.reference.error_codes import sections
from replicator.failover.routing.model import Reason
from replicator.failover.routing.reasons import WORDING
from replicator.reports.diagnosis.codes import DECLARED, Trait, rule_of

SECTIONS = sections(Path(codes.__file__).read_text("utf-8"))
MEANINGS = {code: text for rows in SECTIONS.values() for names, text in rows for code in names}


def test_each_rule_is_the_only_one_for_a_known_code():
    ruled = [code for names in DECLARED for code in names]
    assert sorted(ruled) == sorted(MEANINGS.keys() & ruled)


def test_the_reference_gives_each_code_its_declared_severity():
    labels = ("Warning:", "Notice:", "Advice:")
    documented = {code for code, text in MEANINGS.items() if text.startswith(labels)}
    assert documented == {code for code in MEANINGS if Trait.WARNING in rule_of(code).traits}


def test_each_routing_reason_has_its_wording():
    assert set(WORDING) == set(Reason)
