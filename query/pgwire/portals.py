"""A connection's portals, by name.

In a transaction block, a named portal is also an SQL cursor: FETCH continues where Execute stopped, and CLOSE or a
rollback to an earlier savepoint closes it.
"""

from __future__ import annotations

from query.backend import Session
from query.pgwire.statements import Portal


class Portals:
    """The open portals of one connection.

    Args:
        session: The connection's session, which tracks the portals that are also cursors.
    """

    def __init__(self, session: Session) -> None:
        self._session = session
        self._found: dict[str, Portal] = {}

    def __len__(self) -> int:
        return len(self._found)

    @property
    def are_over(self) -> bool:
        """Whether nobody can go on with one."""
        return all(not name and portal.is_done for name, portal in self._found.items())

    def keep(self, name: str, portal: Portal) -> None:
        """The one that has this name from now on."""
        self._found[name] = portal

    def find(self, name: str) -> Portal | None:
        """One that is there still."""
        portal = self._found.get(name)
        if portal is not None and portal.is_cursor and self._session.cursors.get(name) is not portal.execution:
            del self._found[name]
            return None
        return portal

    def close(self, name: str) -> None:
        portal = self._found.pop(name, None)
        if portal is not None:
            portal.close()

    def close_all(self) -> None:
        for portal in self._found.values():
            portal.close()
        self._found.clear()

    def fail(self) -> None:
        """A statement has failed. Who goes back to a savepoint finds the cursors again that were there before it."""
        for name, portal in tuple(self._found.items()):
            if not portal.is_cursor:
                self.close(name)
