"""Forwards operator API queries to other clusters' agents over existing peer links.

Responses are built synchronously, so their cost counts against the requesting cluster's share
(:mod:`replicator.gossip.transport.overload.cpu_shares`). Replication does not depend on these
queries.
"""

import asyncio
from collections.abc import Callable, Mapping

from replicator.errors import UnreachableError
from replicator.formats.refusals import refused
from replicator.gossip.protocol.codec import ANSWER_LIMIT
from replicator.gossip.protocol.messages import Answer, Question, Talk
from replicator.gossip.replication.effects import Spoken
from replicator.gossip.replication.session import Session

_TIMEOUT_SECONDS = 5.0
type Answering = Callable[[str], tuple[int, bytes]]
"""Returns the HTTP status and body for a path that another cluster requested."""


class RemoteQueries:
    """Sends and serves queries over an agent's peer links."""

    def __init__(
        self, sessions: Mapping[int, Session], wake: Callable[[int], None], answering: Answering
    ) -> None:
        """``wake(number)`` wakes the writer of a session."""
        self._sessions = sessions
        self._wake = wake
        self.answering = answering
        self._count = 0
        self._waiting: dict[tuple[int, int], asyncio.Future[tuple[int, bytes]]] = {}

    async def ask(self, cluster: str, path: str) -> tuple[int, bytes]:
        """Query the agent of ``cluster``. Raise :class:`UnreachableError` if it cannot respond."""
        linked = (
            session
            for session in self._sessions.values()
            if session.cluster == cluster and session.peer
        )
        session = next(linked, None)
        if session is None:
            message = f"there is no link to {cluster}"
            cure = "check `replicator peers`, or query that cluster's agent directly"
            raise UnreachableError(message, cure=cure, code="no_link")
        self._count += 1
        request_id = session.number, self._count
        answer: asyncio.Future[tuple[int, bytes]] = asyncio.get_running_loop().create_future()
        self._waiting[request_id] = answer
        try:
            self._send(session, Question(self._count, path))
            async with asyncio.timeout(_TIMEOUT_SECONDS):
                return await answer
        except TimeoutError as error:
            message = f"{cluster} did not respond within {_TIMEOUT_SECONDS:.0f} s"
            raise UnreachableError(message, cure="see replicator peers", code="silent") from error
        finally:
            del self._waiting[request_id]

    def heard(self, spoken: Spoken) -> None:
        """Serve a query or deliver a response. Unsolicited responses are ignored."""
        session = self._sessions.get(spoken.number)
        message = spoken.message
        if isinstance(message, Answer):
            waiting = self._waiting.get((spoken.number, message.number))
            if waiting is not None and not waiting.done():
                waiting.set_result((message.status, message.body))
        elif session is not None:
            status, body = self.answering(message.path)
            if len(body) > ANSWER_LIMIT:
                cure = "narrow the query, or query that cluster's agent directly"
                error = UnreachableError("the response is too large for a peer link", cure=cure)
                status, body = refused(error)
            self._send(session, Answer(message.number, status, body))

    def _send(self, session: Session, message: Talk) -> None:
        session.say(message)
        self._wake(session.number)
