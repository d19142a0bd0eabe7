"""A replica may emit messages when it receives one."""

from dataclasses import dataclass, field, replace

import pytest
from hypothesis import seed, settings
from hypothesis import strategies as st
from hypothesis.stateful import run_state_machine_as_test

from crdt.testing import (
    Budget,
    Crdt,
    Do,
    Form,
    LawBroken,
    Receive,
    ReceiveReply,
    Restart,
    Save,
    Schedule,
    check_laws,
    convergence_machine,
    examine,
    in_place,
    operation,
    played,
)
from crdt.testing.meanings import everything_added

pytestmark = pytest.mark.extended

SMALL = Budget(examples=60)
CONVERGENCE = ["operation convergence"]


@dataclass
class Node:
    name: str
    added: set = field(default_factory=set)
    dropped: set = field(default_factory=set)
    unsent: list = field(default_factory=list)
    log: list = field(default_factory=list)


def take(node):
    messages, node.unsent = node.unsent, []
    return messages


def add(node, _at, element):
    node.added.add(element)
    node.unsent.append(("add", element))


def store(node, message):
    kind, element = message
    (node.added if kind == "add" else node.dropped).add(element)


def tidy(node, message):
    """Like Yjs, a receiver removes what has become redundant, and tells the others."""
    store(node, message)
    present = node.added - node.dropped
    if message[0] == "add" and message[1] in present and message[1] - 1 in present:
        node.dropped.add(message[1])
        node.unsent.append(("drop", message[1]))


def described(effect=tidy, **options):
    defaults = {
        "name": "tidy set",
        "new": Node,
        "operations": {"add": operation(in_place(add), st.integers(0, 3))},
        "effect": in_place(effect),
        "outbox": take,
        "view": lambda node: node.added - node.dropped,
    }
    return Crdt(**defaults | options)


def report_of(crdt, laws=CONVERGENCE):
    (finding,) = examine(crdt, laws=laws, budget=SMALL)
    assert not finding.held
    return finding.report


@pytest.mark.parametrize(
    "options",
    [
        {},
        {"delivery": "fifo"},
        {"delivery": "any", "duplicates": True},
        {"restarts": True},
        {"form": Form(lambda node: node, lambda node: node)},
    ],
    ids=lambda options: " ".join(options) or "defaults",
)
def test_a_type_that_replies_passes(options):
    check_laws(described(**options), budget=SMALL)


def test_the_same_type_diverges_if_it_keeps_its_replies_to_itself():
    def silent(node, message):
        tidy(node, message)
        node.unsent.clear()

    assert report_of(described(silent)).contrast.error is None


def test_a_bug_in_a_reply_is_drawn_and_replays():
    def wrong(node, message):
        tidy(node, ("drop", 0) if message[0] == "drop" else message)

    report = report_of(described(wrong))
    assert any(step.endswith(": replies with r0") for step in report.history)
    assert any(step.startswith("r0 arrives at") for step in report.history)
    assert "● replies with r0" in report.text()
    with pytest.raises(LawBroken):
        check_laws(described(wrong), report.schedule)
    check_laws(described(), report.schedule)


def acknowledge(node, message):
    """Reply to each add, and fail if a message overtakes a cause or arrives twice."""
    kind, name, causes = message
    assert name not in node.log
    assert set(causes) <= set(node.log)
    node.log.append(name)
    if kind == "add":
        node.added.add(name)
        emit(node, "ack")


def emit(node, kind):
    name = f"{node.name}{len(node.log)}"
    node.unsent.append((kind, name, tuple(node.log)))
    node.log.append(name)
    return name


def acknowledging(**options):
    write = in_place(lambda node, _at: node.added.add(emit(node, "add")))
    return described(acknowledge, operations={"write": operation(write)}, **options)


def test_replies_and_operations_arrive_once_and_after_their_causes():
    check_laws(acknowledging(), budget=SMALL)


@pytest.mark.parametrize("options", [{"delivery": "fifo"}, {"duplicates": True}], ids=str)
def test_a_weaker_delivery_applies_to_replies_too(options):
    events = (Do(0, "write", ()), Receive(1, 0), ReceiveReply(2, 0), *[ReceiveReply(0, 0)] * 2)
    check_laws(acknowledging(), Schedule(3, events))
    with pytest.raises(LawBroken, match="`effect` raised AssertionError"):
        check_laws(acknowledging(**options), Schedule(3, events))


@pytest.mark.slow
def test_the_search_lets_a_reply_arrive_before_the_next_operation_of_its_receiver():
    def write(node, at, element):
        assert not (node.dropped and node.log == ["drop"])
        add(node, at, element)

    def effect(node, message):
        node.log.append(message[0])
        tidy(node, message)

    crdt = described(effect, operations={"add": operation(in_place(write), st.integers(0, 1))})
    (finding,) = examine(replace(crdt, delivery="any"), laws=CONVERGENCE)
    assert ReceiveReply in map(type, finding.report.schedule.events)


def test_a_restarted_replica_receives_again_the_reply_that_it_lost():
    events = (Do(0, "add", (1,)), Do(1, "add", (0,)), Save(1), Receive(1, 0), Restart(1))
    network = played(described(restarts=True), Schedule(2, (*events, Receive(1, 0))))
    network.drain()
    assert network.heard == [{0, 1}] * 2
    assert [node.dropped for node in network.states] == [{1}] * 2


def test_replicas_that_never_fall_silent_are_reported_briefly():
    def echo(node, message):
        store(node, message)
        node.unsent.append(message)

    report = report_of(described(echo))
    assert report.contrast.wanted == "that they fall silent"
    assert report.history[-1] == "the replies continue"
    assert len(report.history) < 20


def test_an_outbox_that_passes_on_only_news_falls_silent():
    def gossip(node, message):
        if message[1] not in node.added:
            add(node, None, message[1])

    check_laws(described(gossip, meaning=everything_added), budget=replace(SMALL, replicas=5))


def test_a_meaning_still_finds_a_wrong_view_on_which_all_agree():
    assert report_of(described(meaning=everything_added), ["meaning"]).contrast.error is None


def test_every_message_of_an_operation_arrives_and_its_result_is_ignored():
    def add_two(node, at, element):
        add(node, at, element)
        add(node, at, element + 10)
        return "no message"

    def merge(node, other):
        node.added |= other.added

    operations = {"add": operation(in_place(add_two), st.integers(0, 3))}
    check_laws(described(store, operations=operations, merge=in_place(merge)), budget=SMALL)


def test_a_batch_joins_each_message_of_an_operation():
    def add_two(node, _at, element):
        node.added |= {element, element + 10}
        node.unsent += [{element}, {element + 10}]

    crdt = described(
        lambda node, elements: node.added.update(elements),
        operations={"add": operation(in_place(add_two), st.integers(0, 3))},
    )
    check_laws(replace(crdt, batch=set.union), budget=SMALL)
    assert "op0[1]" in report_of(replace(crdt, batch=lambda a, _: a), ["batch"]).text()


def test_an_operation_without_in_place_still_returns_its_message():
    operations = {"add": operation(lambda _node, _at, element: ("add", element), st.integers(0, 3))}
    check_laws(described(operations=operations), budget=SMALL)


@pytest.mark.parametrize(
    ("outbox", "words"),
    [
        (lambda node: list(node.unsent), "must forget those that it returns"),
        (lambda node: node.unsent.clear(), "returned None; return a list"),
        (lambda _: b"update", "returned b'update'; return a list"),
        (lambda _: [], "'add' left `outbox` empty"),
        (lambda: [], r"`outbox` is called with \(state\)"),  # noqa: PIE807 - it needs a signature
    ],
)
def test_a_wrong_outbox_is_explained(outbox, words):
    with pytest.raises(LawBroken, match=words):
        check_laws(described(outbox=outbox))


def test_an_outbox_needs_an_effect():
    with pytest.raises(ValueError, match="`outbox` needs `effect`"):
        Crdt(name="set", new=Node, merge=max, outbox=take)


def test_the_state_machine_passes_a_type_that_replies():
    machine = seed(0)(convergence_machine(acknowledging()))
    few = settings(machine.TestCase.settings, max_examples=5, database=None)
    run_state_machine_as_test(machine, settings=few)
