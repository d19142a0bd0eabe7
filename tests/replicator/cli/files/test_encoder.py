"""The encoder stamps only the changes that an agent would replicate."""

from replicator.cli.files.encode import Encoder
from tests.clusters.makers import entry, slice_of


def test_a_new_pod_name_is_a_change_but_a_new_uid_alone_is_not():
    encoder = Encoder("east", 1)

    def changes(name, uid):
        pod = entry("10.1.0.1") | {"targetRef": {"kind": "Pod", "name": name, "uid": uid}}
        return len(encoder.settle(encoder.add(slice_of("cart-abc", pod))))

    assert [changes("a", "1"), changes("a", "2"), changes("b", "3")] == [1, 0, 1]
