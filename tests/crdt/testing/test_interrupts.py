"""A violation survives an interrupt or a timeout of the check that found it."""

from dataclasses import replace

import pytest
from hypothesis import strategies as st

from crdt.testing import Crdt, check, check_laws, examine, operation

LAST_WINS = Crdt(
    name="last wins",
    new=lambda _: "",
    operations={"set": operation(lambda _old, _at, text: text, st.sampled_from("xy"))},
    merge=lambda ours, theirs: theirs or ours,
)
LAWS = ["commutative", "associative"]
BROKEN = "the law 'commutative' is broken"


@pytest.mark.parametrize("states", [None, st.text("xy")], ids=["operations", "states"])
@pytest.mark.parametrize("ending", [KeyboardInterrupt, pytest.fail.Exception])
def test_a_violation_is_printed_during_the_search_and_noted_on_its_interrupt(
    ending, states, capsys
):
    def merge(ours, theirs):
        if BROKEN in capsys.readouterr().err:
            raise ending
        return theirs or ours

    with pytest.raises(ending) as ended:
        check_laws(replace(LAST_WINS, merge=merge), states, laws=LAWS)
    assert BROKEN in ended.value.__notes__[-1]


def test_an_interrupt_during_shrinking_keeps_the_unshrunk_schedule(monkeypatch, capsys):
    def interrupt(*_, **__):
        raise KeyboardInterrupt

    monkeypatch.setattr(check, "simplified", interrupt)
    with pytest.raises(KeyboardInterrupt) as ended:
        examine(LAST_WINS, laws=LAWS)
    (note,) = ended.value.__notes__
    assert all(part in note for part in (BROKEN, "before this history was shrunk", "Schedule("))
    assert not capsys.readouterr().err
