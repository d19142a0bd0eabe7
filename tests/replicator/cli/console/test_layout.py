"""Tables fit a terminal, and no word in them is split."""

from hypothesis import given
from hypothesis import strategies as st

from replicator.cli.console.layout import Layout

_words = st.text("ab1.:/-", min_size=2, max_size=60)
_cells = st.lists(_words, min_size=1, max_size=3).map(" ".join)


@given(st.lists(st.tuples(_words, _cells, _words, _cells), max_size=3))
def test_a_table_fits_80_columns_and_keeps_each_word_whole(rows):
    lines = list(Layout("ABCD", rows, [2]).within(80, prose=[1], spare=[]))
    assert max(map(len, lines)) <= 80
    shown = [word for line in lines for word in line.split() if word[0] not in "ABCD"]
    assert sorted(shown) == sorted(word for row in rows for word in " ".join(row).split())


def test_a_spare_column_is_dropped_only_if_the_table_is_too_wide():
    layout = Layout(["A", "B", "C"], [["aaa", "bbb", "ccc"]], [])
    assert list(layout.within(13, [], [1])) == ["A    B    C", "aaa  bbb  ccc"]
    assert list(layout.within(12, [], [1])) == ["A    C", "aaa  ccc"]
