"""The real ConfigMap client over an object store, with injectable errors."""

from base64 import b64decode, b64encode
from contextlib import nullcontext

from clusters.kubernetes.api_errors import ApiStatus
from clusters.kubernetes.client import ApiRefusedError
from clusters.kubernetes.config_map import ConfigMapStore
from clusters.kubernetes.objects import KubernetesSettings
from clusters.model import ChangeOp
from testbed.virtual.object_store import ObjectStore
from testbed.virtual.write_rules import WriteRejectedError

_NAMESPACE = "replicator-system"


class MemoryConfigMap:
    """One ConfigMap. Give each agent its own :meth:`client`, so that their writes can conflict."""

    def __init__(self, name):
        self._name, self._objects = name, ObjectStore()
        self.read_error = self.write_error = None
        self.writes = 0

    def client(self):
        return ConfigMapStore(
            lambda _: nullcontext(self), _NAMESPACE, self._name, KubernetesSettings()
        )

    @property
    def entries(self):
        """A copy of the entries. Assigning replaces them all, as another client would."""
        stored = self._objects.get("ConfigMap", _NAMESPACE, self._name) or {}
        return {key: b64decode(text) for key, text in stored.get("binaryData", {}).items()}

    @entries.setter
    def entries(self, entries):
        metadata = {"namespace": _NAMESPACE, "name": self._name}
        encoded = {key: b64encode(data).decode() for key, data in entries.items()}
        self._objects.put({"kind": "ConfigMap", "metadata": metadata, "binaryData": encoded})

    async def call(self, method, _path, *, body, **_):
        """Answer a request in place of ``ApiSession``."""
        if method == "GET":
            return self._read()
        return self._write(ChangeOp.CREATE if method == "POST" else ChangeOp.UPDATE, body)

    def _read(self):
        if self.read_error:
            raise self.read_error
        if stored := self._objects.get("ConfigMap", _NAMESPACE, self._name):
            return stored
        raise ApiRefusedError(ApiStatus(404, "NotFound"))

    def _write(self, op, body):
        if self.write_error:
            raise self.write_error
        try:
            stored = self._objects.write(op, body)
        except WriteRejectedError as error:
            raise ApiRefusedError(error.status) from error
        self.writes += 1
        return stored
