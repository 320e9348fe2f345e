"""The oldest supported feature level, and the gate that keeps newer formats out of a mesh that is still at it.

Everything that a node stores or sends passes through `mesh.versioned.Codec`. Its encoders call `GATE.require` for each
message kind, field and enumeration member that the next level adds, so a new feature needs no check of its own.
"""

from __future__ import annotations

from collections.abc import Callable
from contextvars import ContextVar

from mesh.errors import UpgradeNeeded

MINIMUM_LEVEL = 30
"""The previous release's level. A node links only to peers that support it, and serves only a mesh that uses it."""

_IS_LIFTED = ContextVar("is_lifted", default=False)


class LevelGate:
    """Refuses the formats of a level that the mesh has not reached. It is open while that level is unknown."""

    def __init__(self) -> None:
        self._read_level: Callable[[], int | None] = lambda: None

    def follow(self, read_level: Callable[[], int | None]) -> None:
        """Take the mesh's level from this function. It is called only when a new format is about to be encoded."""
        self._read_level = read_level

    @property
    def level(self) -> int | None:
        """The mesh's level, if it is known."""
        return self._read_level()

    def allows(self, level: int) -> bool:
        """Return whether this level's formats may be used, so that an older operation can do without them."""
        current = self._read_level()
        return current is None or current >= level or _IS_LIFTED.get()

    def lifted[*Arguments, T](self, function: Callable[[*Arguments], T], *arguments: *Arguments) -> T:
        """Call a function that stores committed data, whose formats the mesh has accepted already.

        This node's copy of the cluster state may be older than that data, and still have the previous level.
        """
        token = _IS_LIFTED.set(True)
        try:
            return function(*arguments)
        finally:
            _IS_LIFTED.reset(token)

    def require(self, level: int) -> None:
        """Raise UpgradeNeeded if the mesh is below this level."""
        if not self.allows(level):
            raise UpgradeNeeded(
                "this feature is unavailable until every trusted node is upgraded",
                why=f"it needs feature level {level}, and the mesh is at {self._read_level()}",
                hint="finish the upgrade; `freecloud status` names the nodes that hold it back",
            )


GATE = LevelGate()
"""The gate of this process."""
