"""Starts a mesh of replicas."""

from tests.support.replica_mesh import ReplicaMesh, settle


def started(*clusters: str, meshed: bool = True) -> ReplicaMesh:
    """Return clusters with one endpoint each that expect each other as members."""
    mesh = ReplicaMesh(*clusters, tick=0.25)
    for at, node in enumerate(mesh.nodes.values()):
        node.replica.expect_members(set(clusters) - {node.name}, 0.0)
        node.publish(f"10.{at}.0.1")
    if meshed:
        mesh.connect_all()
    settle(mesh)
    return mesh
