"""A watch. Its events are ready once the resolved timestamp reaches them, and a new stream starts after that."""

from ._node import Node
from ._position import Position
from ._session import Session
from ._stream import Stream
from ._subscription import Subscription, to_event
from .v1.watch_pb2 import WatchCreate, WatchResponse

_PROGRESS_MS = 1000


class Watch(Subscription[WatchResponse]):
    """Iterates over events in order of commit timestamp, then key. Read it from one task; any task may close it.

    A cancelled read loses no event.
    """

    def __init__(self, session: Session, request: WatchCreate, history: str) -> None:
        subject = f"of {request.key!r}" if request.key else f"of the range from {request.range.start!r}"
        super().__init__(session, "watch", subject)
        request.keyspace_id, request.progress_ms = session.keyspace_id, _PROGRESS_MS
        # `after_ts` follows the resolved timestamp.
        self._request = request
        self._history = history

    @property
    def resolved_ts(self) -> int:
        """Every event up to this timestamp has been returned."""
        return self._ready[0].commit_ts - 1 if self._ready else self._request.after_ts

    @property
    def position(self) -> str:
        """`resolved_ts` and the cluster's history. Save it, and pass it as `after` to resume."""
        return str(Position(self.resolved_ts, self._history))

    def _open_stream(self, node: Node) -> Stream[WatchResponse]:
        return Stream(self._pool, node, "Watch/WatchOne", self._request, WatchResponse, for_watch=True)

    def _accept(self, response: WatchResponse) -> None:
        if response.events or response.resolved_ts > self._request.after_ts:
            self._progressed()
        self._held.extend(map(to_event, response.events))
        while self._held and self._held[0].commit_ts <= response.resolved_ts:
            self._ready.append(self._held.popleft())
        self._request.after_ts = response.resolved_ts

    def _how_to_resume(self) -> str:
        return f"start another with after={self.position!r}"


async def open_watch(session: Session, request: WatchCreate, position: Position | None = None) -> Watch:
    """Returns once a node has accepted the watch. It starts at `position`, if there is one."""
    history = await session.history_name()
    if position:
        position.check(history)
        request.after_ts = position.resolved_ts
    session.pool.check_snapshot(request.after_ts)
    watch = Watch(session, request, history)
    await watch._open()
    return watch
