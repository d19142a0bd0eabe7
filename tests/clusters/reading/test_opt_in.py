"""Typos that keep a Service from being global or exported."""

import pytest

from clusters.reading.opt_in import GLOBAL_ANNOTATION, opt_in_typos


@pytest.mark.parametrize(
    ("name", "value", "fix"),
    [
        ("replicator.dev/global", "yes", 'set it to "true"'),
        ("replicator.dev/export", "true ", 'set it to "true"'),
        ("replicator.dev/golbal", "true", "rename it to replicator.dev/global"),
        ("replicator.dev/Export", "true", "rename it to replicator.dev/export"),
        ("replicator.io/global", "true", "rename it to replicator.dev/global"),
        ("repliactor.dev/global", "true", "rename it to replicator.dev/global"),
        ("replicator.dev/global", "True", None),
        ("replicator.dev/global", "false", None),
        ("replicator.dev/probe", "false", None),
        ("service.cilium.io/global", "true", None),
        ("replicator.v1.mittwald.de/replicate-to", "shop", None),
    ],
)
def test_a_mistyped_opt_in_annotation_gets_a_suggested_fix(name, value, fix):
    fixes = [typo.rpartition("; ")[2] for typo in opt_in_typos({name: value}, {})]
    assert fixes == ([fix] if fix else [])


def test_an_opt_in_label_is_reported_only_if_the_annotation_is_missing():
    marks = {GLOBAL_ANNOTATION: "true"}
    assert "make it an annotation" in next(opt_in_typos({}, marks))
    assert list(opt_in_typos(marks, marks)) == []
