"""What every routing annotation must do, including one that is added later."""

import re
from pathlib import Path

import pytest

from clusters.policy import GLOBAL_DEFAULT, ROUTING_ANNOTATIONS, read_policy, recorded_policy

VALUES = {
    "affinity": ["none", "remote"],
    "min-ready": ["3"],
    "failover": ["all", "nearest", "west", "west, north, *"],
}
"""Each form of valid value, without those that an invalid annotation falls back to anyway."""
REFERENCE = Path(__file__).parents[2] / "docs/reference/annotations.md"

pytestmark = pytest.mark.parametrize(
    "annotation", ROUTING_ANNOTATIONS, ids=lambda one: one.short_name
)


def test_a_new_leader_recovers_the_last_valid_value_of_an_invalid_annotation(annotation):
    for text in VALUES[annotation.short_name]:
        valid, _ = read_policy({annotation.name: text}, GLOBAL_DEFAULT)
        kept, warnings = read_policy({annotation.name: "?"}, GLOBAL_DEFAULT, valid)
        assert warnings[0].reason == annotation.invalid_reason
        recorded = recorded_policy(kept.last_valid, GLOBAL_DEFAULT)
        assert annotation.value_in(recorded) == annotation.value_in(valid)


def test_the_reference_lists_the_annotation_and_its_warning(annotation):
    quoted = re.findall(r"`([^`\n]+)`", REFERENCE.read_text(encoding="utf-8"))
    assert {annotation.name, annotation.invalid_reason} <= set(quoted)
