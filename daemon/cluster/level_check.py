"""Stops a node from applying the log once the mesh's feature level is higher than its version supports.

A new level can also change the meaning of existing entry types. An older version would apply those by its own rules,
and diverge from the other nodes long before it met an entry that it cannot decode.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from consensus.fsm.parts import Part
from consensus.ledger.apply_table import APPLY
from consensus.ledger.ledger_entries import CreateMesh, RaiseFeatureLevel, Result
from consensus.ledger.ledger_facts import Context, Facts, Snapshot
from consensus.ledger.ledger_state import LedgerState
from consensus.ledger.records import MeshRecord
from daemon.version import FEATURE_LEVEL
from mesh.errors import UpgradeNeeded


class LevelCheckedState(LedgerState):
    """A cluster state machine that refuses a feature level (mesh-wide format version) too new for this binary.

    For such a level, `apply`, `check` and `restore` raise UpgradeNeeded and change nothing.
    """

    def __init__(self, parts: Iterable[Part] = ()) -> None:
        super().__init__(parts=parts)
        self._apply.update(dict.fromkeys((CreateMesh, RaiseFeatureLevel), _set_level))

    def _read_snapshot(self, payload: bytes) -> tuple[Snapshot, Mapping[str, bytes]]:
        message, held = super()._read_snapshot(payload)
        _check_level(message.mesh)
        return message, held


def require_level(state: LedgerState, level: int, what: str) -> None:
    """Raise UpgradeNeeded with the message `what`, naming the older nodes, unless the mesh has reached `level`."""
    if state.mesh is not None and state.mesh.feature_level >= level:
        return
    old = sorted(each.name for each in state.active_members().values() if each.trusted and each.feature_level < level)
    why = f"older versions run on {', '.join(old)}" if old else "the mesh is still completing its upgrade"
    raise UpgradeNeeded(what, why=why, hint="upgrade these nodes" if old else "try again")


def _set_level(facts: Facts, entry: CreateMesh | RaiseFeatureLevel, context: Context) -> Result:
    """Apply an entry that sets the feature level; undo it and raise UpgradeNeeded if the new level is unsupported.

    An entry that the state machine rejects leaves the level unchanged, and so does not stop the node.
    """
    if isinstance(entry, CreateMesh):
        _check_level(facts.mesh or entry.mesh)
    before = facts.mesh
    result = APPLY[type(entry)](facts, entry, context)
    try:
        _check_level(facts.mesh)
    except UpgradeNeeded:
        facts.mesh = before
        raise
    return result


def _check_level(mesh: MeshRecord | None) -> None:
    if mesh is not None and mesh.feature_level > FEATURE_LEVEL:
        what = f"the mesh uses feature level {mesh.feature_level}, but this version supports only up to {FEATURE_LEVEL}"
        raise UpgradeNeeded(what, hint="upgrade this node")
