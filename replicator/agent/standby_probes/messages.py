"""The messages between the leader and a standby: one JSON object per frame. No I/O."""

from typing import Annotated, Literal

from pydantic import BaseModel, ConfigDict, Field, TypeAdapter, ValidationError

from replicator.errors import ProtocolError
from replicator.failover.probing.latency import LONGEST_TIMEOUT
from replicator.failover.probing.result import Result

HEARTBEAT_SECONDS = 0.25
POLICY_VIOLATION = 1008
"""The WebSocket close code that follows a malformed message."""
_MAX_BYTES = 4096
_Number = Annotated[int, Field(ge=0, lt=2**63)]


class _Message(BaseModel):
    # Unknown keys are ignored, so that a later version can add some.
    model_config = ConfigDict(strict=True, frozen=True, allow_inf_nan=False)

    def encode(self) -> bytes:
        """Return the frame."""
        return self.model_dump_json().encode()


class Request(_Message):
    """The leader's request for one probe of an endpoint of ``cluster``."""

    type: Literal["probe"] = "probe"
    number: _Number
    cluster: str = Field(min_length=1, max_length=63)
    address: str = Field(max_length=45)
    port: int = Field(ge=1, le=65535)
    seconds: float = Field(gt=0, le=LONGEST_TIMEOUT)
    thorough: bool = False


class Reply(_Message):
    """The standby's result for the request with the same number."""

    type: Literal["result"] = "result"
    number: _Number
    result: Result
    rtt: float = Field(default=0.0, ge=0)
    refusal: str = Field(default="", max_length=500)
    """Why the standby did not try; empty if it did."""


class Heartbeat(_Message):
    """Shows that the standby is running, and names its node if it knows it."""

    type: Literal["heartbeat"] = "heartbeat"
    node: str = Field(default="", max_length=253)


Message = Request | Reply | Heartbeat
_MESSAGE: TypeAdapter[Message] = TypeAdapter(Annotated[Message, Field(discriminator="type")])


def decode(frame: bytes) -> Message:
    """Parse a frame. Raises :class:`ProtocolError`, which names the invalid field."""
    if len(frame) > _MAX_BYTES:
        raise malformed(f"{len(frame)} bytes exceed the limit of {_MAX_BYTES}")
    try:
        return _MESSAGE.validate_json(frame)
    except ValidationError as error:
        first = error.errors()[0]
        raise malformed(": ".join([*map(str, first["loc"]), first["msg"]])[:200]) from error


def malformed(why: str) -> ProtocolError:
    """Return the error for a message that is invalid, or that only the receiver may send."""
    cure = "run compatible versions as leader and standby"
    return ProtocolError(f"malformed message: {why}", cure=cure, code="malformed")
