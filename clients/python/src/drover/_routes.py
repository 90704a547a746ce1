"""Finds the node that probably leads a key. Any node forwards any request, so a wrong result costs only a hop."""

from bisect import bisect_left, bisect_right
from collections.abc import Sequence

from .v1.distribution_pb2 import ListRoutesResponse
from .v1.keyspaces_pb2 import Keyspace


class Routes:
    """An immutable listing of routes, leaders and keyspaces."""

    def __init__(self, pages: Sequence[ListRoutesResponse] = (), previous: "Routes | None" = None) -> None:
        routes = sorted((route for page in pages for route in page.routes), key=lambda route: route.start)
        self._starts = [route.start for route in routes]
        self._groups = [route.group_id for route in routes]
        # A node may not know the leader of a group that it has no replica of.
        known = previous._leaders if previous else {}
        self._leaders: dict[int, int] = {one.group_id: one.leader or known.get(one.group_id, 0) for one in routes}
        keyspaces = [keyspace for page in pages for keyspace in page.keyspaces]
        self._named = {keyspace.id: _stored_prefix(keyspace) for keyspace in keyspaces}
        self._adopted = sorted((keyspace.prefix, _stored_prefix(keyspace)) for keyspace in keyspaces if keyspace.prefix)

    def leader(self, keyspace_id: int, key: bytes) -> int:
        """Returns a node id, or zero if none is known."""
        route_key = self._route_key(keyspace_id, key)
        after = 0 if route_key is None else bisect_right(self._starts, route_key)
        return self._leaders[self._groups[after - 1]] if after else 0

    def _route_key(self, keyspace_id: int, key: bytes) -> bytes | None:
        if keyspace_id:
            return self._named[keyspace_id] + key if keyspace_id in self._named else None
        if after := bisect_left(self._adopted, (key,)):
            prefix, stored = self._adopted[after - 1]
            if key.startswith(prefix):
                return stored + key[len(prefix) :]
        return key


def _stored_prefix(keyspace: Keyspace) -> bytes:
    is_in_place = keyspace.state in (Keyspace.STATE_ALIAS, Keyspace.STATE_SWITCHING)
    return keyspace.prefix if is_in_place else keyspace.route_prefix
