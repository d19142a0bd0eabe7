"""The API server's rules for writes, shared by the fake object stores."""

from copy import deepcopy

from clusters.model import ChangeOp


class WriteRejectedError(AssertionError):
    """The API server would reject a write with this status code and reason."""

    def __init__(self, code, reason, message):
        super().__init__(message)
        self.code, self.reason = code, reason


def check_write(op, manifest, stored):
    """Raise if an object cannot be created, updated or deleted, given the ``stored`` one."""
    if op is ChangeOp.CREATE:
        if stored is not None:
            raise WriteRejectedError(409, "AlreadyExists", "already exists")
        return
    if stored is None:
        raise WriteRejectedError(404, "NotFound", "not found")
    for field in ("uid", "resourceVersion") if op is ChangeOp.UPDATE else ("uid",):
        if manifest["metadata"].get(field) not in {None, stored["metadata"][field]}:
            raise WriteRejectedError(409, "Conflict", f"the object has been modified ({field})")
    if op is ChangeOp.UPDATE and manifest.get("addressType") != stored.get("addressType"):
        raise WriteRejectedError(422, "Invalid", "addressType: field is immutable")


def next_revision(manifest, stored, version, subresource=""):
    """Return a copy of ``manifest`` with the UID and resourceVersion that the server assigns."""
    if subresource == "status":
        manifest = {**stored, "status": manifest["status"]}
    result = deepcopy(manifest)
    metadata = result.setdefault("metadata", {})
    metadata.setdefault("uid", f"uid-{version}")
    if stored is not None:
        metadata["uid"] = stored["metadata"]["uid"]
    metadata["resourceVersion"] = str(version)
    return result


def apply_change(objects, key, change, version):
    """Apply a planned change to ``objects[key]``. Return the new object, or None if deleted."""
    stored = objects.get(key)
    check_write(change.op, change.manifest, stored)
    if change.op is ChangeOp.DELETE:
        del objects[key]
        return None
    if change.op is ChangeOp.UPDATE:
        assert {"uid", "resourceVersion"} <= change.manifest["metadata"].keys(), "unconditional"
    objects[key] = next_revision(change.manifest, stored, version, change.subresource)
    return objects[key]
