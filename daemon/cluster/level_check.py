"""Stops a node from applying the log of a mesh whose feature level this version does not know.

A new level can also change the meaning of existing entry types. An older version would apply those by its own rules,
and diverge from the other nodes long before it met an entry that it cannot decode.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping

from consensus.fsm.parts import Part
from consensus.ledger.apply_table import APPLY
from consensus.ledger.ledger_entries import CreateMesh, RaiseFeatureLevel, Result
from consensus.ledger.ledger_facts import Context, Facts, Snapshot
from consensus.ledger.ledger_state import LedgerState
from consensus.ledger.records import Member, MeshRecord
from daemon.version import FEATURE_LEVEL
from mesh.errors import UpgradeNeeded
from mesh.levels import MINIMUM_LEVEL
from mesh.names import NodeId

FIRST_RELEASED_LEVEL = 12
"""Only development builds founded a mesh below this level. The rules that applied their entries are gone."""


class LevelCheckedState(LedgerState):
    """A cluster state machine that refuses a feature level (mesh-wide format version) unknown to this binary.

    For such a level, `apply`, `check` and `restore` raise UpgradeNeeded and change nothing.
    """

    def __init__(self, parts: Iterable[Part] = ()) -> None:
        super().__init__(parts=parts)
        self._apply.update(dict.fromkeys((CreateMesh, RaiseFeatureLevel), _set_level))

    def _read_snapshot(self, payload: bytes) -> tuple[Snapshot, Mapping[str, bytes]]:
        message, held = super()._read_snapshot(payload)
        _check_level(message.mesh)
        return message, held


def is_below_minimum(state: LedgerState) -> bool:
    """Return whether the mesh must raise its feature level before this version serves it."""
    return state.mesh is not None and state.mesh.feature_level < MINIMUM_LEVEL


def holding_back(state: LedgerState, me: NodeId, linked: Collection[NodeId]) -> list[Member]:
    """Return the trusted members that keep the mesh below `MINIMUM_LEVEL`.

    Their records are out of date while there is no quorum, but a link proves that a node has been upgraded.
    """
    members = sorted(state.active_members().values(), key=lambda member: member.name)
    old = [member for member in members if member.trusted and member.feature_level < MINIMUM_LEVEL]
    return [member for member in old if member.node_id != me and member.node_id not in linked]


def level_notice(state: LedgerState, me: NodeId, linked: Collection[NodeId]) -> str:
    """Explain that this node serves no apps until the mesh has raised its level, and what to do; otherwise ""."""
    if not is_below_minimum(state):
        return ""
    effect = "apps, files and most commands are unavailable until every trusted node runs this version"
    names = [member.name for member in holding_back(state, me, linked)]
    if not names:
        return f"{effect}; they all do, and the mesh continues once it has a quorum"
    name = names[0] if len(names) == 1 else "NAME"
    return (
        f"{effect}: install it on {', '.join(names)} and start freecloud there, or remove a node that will not return "
        f"with `freecloud nodes remove {name}`"
    )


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
    if mesh is None:
        return
    if mesh.feature_level > FEATURE_LEVEL:
        what = f"the mesh uses feature level {mesh.feature_level}, but this version supports only up to {FEATURE_LEVEL}"
        raise UpgradeNeeded(what, hint="upgrade this node")
    if mesh.feature_level < FIRST_RELEASED_LEVEL:
        raise UpgradeNeeded(
            f"cannot open a mesh that a development build founded at feature level {mesh.feature_level}",
            hint="start it with version 0.3.0, make a backup, and restore that into a new mesh",
        )
