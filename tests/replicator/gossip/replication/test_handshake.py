"""Validation of a peer's Hello, and the choice between duplicate links."""

from dataclasses import replace

import pytest

from replicator.errors import ProtocolError
from replicator.gossip.protocol import messages as m
from replicator.gossip.replication.session import Self, Session, check_hello, surplus_of

ME = Self("set", "fjord", "f-1", "uid-fjord", "test")
UIDS = {"fjord": "uid-fjord", "mesa": "uid-mesa"}


def hello(**changes: str) -> m.Hello:
    """Return mesa's Hello with the given fields changed."""
    fields = {"clusterset": "set", "cluster": "mesa", "instance": "m-1", "uid": "uid-mesa"}
    words = {**fields, **changes}
    return m.Hello(minor=0, software="test", frame_limit=1 << 20, **words)


def session(number: int = 1, cluster: str = "mesa", *, dialled: bool = True) -> Session:
    return Session(number, cluster, dialled=dialled, now=0.0)


def hello_error(greeting: m.Hello, link: Session, me: Self = ME) -> str | None:
    """Return the code with which the Hello is rejected, or None if it is accepted."""
    try:
        check_hello(me, link, greeting, UIDS)
    except ProtocolError as error:
        return error.code
    return None


def test_hello_is_accepted_only_on_the_link_of_its_cluster() -> None:
    """The UID of mesa is pinned, and that of tundra is not."""
    mesa, tundra = hello(), hello(cluster="tundra", uid="any")
    assert hello_error(mesa, session()) is None
    assert hello_error(tundra, session(cluster="tundra")) is None
    assert hello_error(mesa, session(cluster="tundra")) == "identity_mismatch"


@pytest.mark.parametrize(
    ("changes", "code"),
    [
        ({"clusterset": "staging"}, "clusterset_mismatch"),
        ({"cluster": "tundra"}, "identity_mismatch"),
        ({"instance": "f-1"}, "peer_is_self_or_duplicate"),
        ({"uid": "uid-other"}, "cluster_id_conflict"),
    ],
)
def test_hello_with_a_conflicting_identity_is_rejected(changes: dict[str, str], code: str) -> None:
    with pytest.raises(ProtocolError) as caught:
        check_hello(ME, session(), hello(**changes), UIDS)
    assert caught.value.code == code


def test_uid_conflict_error_gives_the_fix_for_each_cause() -> None:
    with pytest.raises(ProtocolError, match=r"restore \.replicator-uid") as caught:
        check_hello(ME, session(), hello(uid="uid-other"), UIDS)
    assert "`replicator forget mesa`, then `replicator admit mesa`" in str(caught.value)


@pytest.mark.covers("EC41")
@pytest.mark.parametrize(
    ("uid", "code"),
    [("uid-fjord", "peer_is_self_or_duplicate"), ("uid-other", "cluster_id_conflict")],
)
def test_peer_with_our_own_cluster_id_is_rejected(uid: str, code: str) -> None:
    with pytest.raises(ProtocolError) as caught:
        check_hello(ME, session(cluster="fjord"), hello(cluster="fjord", uid=uid), UIDS)
    assert caught.value.code == code


@pytest.mark.parametrize(("ours", "accepted"), [(0, [0, 1]), (3, [2, 3, 4])])
def test_peer_within_one_minor_version_is_accepted(ours: int, accepted: list[int]) -> None:
    me = replace(ME, minor=ours)
    errors = {
        minor: hello_error(replace(hello(), minor=minor), session(), me) for minor in range(7)
    }
    assert [minor for minor, error in errors.items() if error is None] == accepted


@pytest.mark.parametrize(
    ("ours", "theirs", "cure"),
    [
        (0, 2, "upgrade fjord to a release that uses 1.1"),
        (5, 2, "upgrade mesa to a release that"),
    ],
)
def test_incompatible_peer_is_rejected_with_both_versions_and_a_fix(
    ours: int, theirs: int, cure: str
) -> None:
    with pytest.raises(ProtocolError) as caught:
        check_hello(replace(ME, minor=ours), session(), replace(hello(), minor=theirs), UIDS)
    assert caught.value.code == "protocol_version"
    assert f"mesa (test) uses protocol 1.{theirs}" in caught.value.message
    assert f"fjord (test) uses 1.{ours}" in caught.value.message
    assert cure in caught.value.message


def test_second_hello_on_a_link_is_rejected() -> None:
    link = session()
    link.peer = hello()
    with pytest.raises(ProtocolError, match="second"):
        check_hello(ME, link, hello(), UIDS)


def test_older_of_two_links_from_the_same_dialer_is_chosen_for_closing() -> None:
    link, fresh, other, twin = session(1), session(2), session(3), session(4)
    link.peer, other.peer, twin.peer = hello(), hello(instance="m-2"), hello()
    assert surplus_of(ME, twin, [link, fresh, other, twin]) == [link]
    link.close()
    assert surplus_of(ME, twin, [link, fresh, other, twin]) == []


@pytest.mark.parametrize("we_dialled", [True, False])
@pytest.mark.parametrize("other", ["a", "z"])
def test_both_sides_keep_the_link_dialled_by_the_smaller_cluster_name(
    other: str, *, we_dialled: bool
) -> None:
    there = Self("set", other, "i", "uid", "test")
    for me, peer in ((ME, there), (there, ME)):
        says = hello(cluster=peer.cluster, instance=peer.instance)
        first, second = session(1, dialled=we_dialled), session(2, dialled=not we_dialled)
        first.peer = second.peer = says
        for later in (first, second):
            (closed,) = surplus_of(me, later, [first, second])
            assert closed.dialled is (me.cluster > peer.cluster)
        we_dialled = not we_dialled
