"""Laws of the agreed state: what no entry may ever do to it, whoever asks; looked at once for each agreed entry.

They are told without the ledger's own functions, as relations between the state before and after. The first: a refusal
changes nothing (but the memory of the session that it came by).
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any

from consensus.fsm.parts import Part
from consensus.layout.state import PART as LAYOUT
from consensus.layout.table import PARTITIONS
from consensus.ledger.ledger_entries import LEDGER, ForPart, Proposal, Refused
from consensus.ledger.ledger_facts import LedgerLimits
from consensus.ledger.ledger_state import LedgerState
from consensus.ledger.records import MemberStatus, MeshRecord, Session
from query.store.entries import PART as SQL
from storage.index.index_entries import FILES, DeleteVersion, Expire
from storage.index.index_rules import PART, is_null_version
from tests.sim.checkers.violation import Violation
from tests.tools.index_model import IndexModel
from tests.tools.store_model import StoreModel

TABLES = (
    "members",
    "invites",
    "keys",
    "apps",
    "releases",
    "assignments",
    "outs",
    "tokens",
    "secrets",
    "files",
    "layout",
    "sql",
)


@dataclass(frozen=True, slots=True)
class Picture:
    """The state at one index; its records never change, so a copy of each table's outside will do."""

    mesh: MeshRecord | None
    sessions: Mapping[bytes, Session]
    tables: Mapping[str, Mapping[Any, Any]]

    def __getattr__(self, name: str) -> Mapping[Any, Any]:
        return self.tables[name]


def picture(state: LedgerState) -> Picture:
    """The state as it is now."""
    tables = {name: dict(getattr(state, name)) for name in TABLES if name not in (PART, LAYOUT, SQL)}
    tables[PART] = _files(state.part(PART))
    tables[SQL] = _seen_of_sql(state.part(SQL)) if SQL in state.stored_parts else {}
    tables[LAYOUT] = {"table": state.layout.table, "all": state.layout.snapshot()}
    return Picture(state.mesh, dict(state.sessions), tables)


def picture_of_index(index: Part, sessions: Mapping[bytes, Session]) -> Picture:
    """Of a group beside the ledger, which has nothing else."""
    return Picture(None, dict(sessions), {**{name: {} for name in TABLES}, PART: _files(index)})


def _seen_of_sql(tables: Part) -> dict[str, Any]:
    """Without the pieces of transactions: a commit that is refused takes its own away."""
    assert isinstance(tables, StoreModel)
    return {"all": tables.packed(without=("staged", "staged_bytes"))}


def _files(index: Part) -> dict[str, Any]:
    assert isinstance(index, IndexModel)
    return {name: (bucket.bucket_id, bucket.versioning, dict(bucket.pasts)) for name, bucket in index.buckets.items()}


def check_step(before: Picture, after: Picture, payload: bytes, result: bytes, limits: LedgerLimits) -> None:
    """Raise `Violation` if this proposal, applied with this result, broke a law."""
    proposal, answer = LEDGER.decode(payload, Proposal), LEDGER.decode(result)
    what = type(proposal.entry).__name__
    changed = [name for name in TABLES if before.tables[name] != after.tables[name]]
    session = before.sessions.get(proposal.session_id)
    if session is not None and session.sequence == proposal.sequence and session.result:
        if changed or session.result != result:
            raise Violation("laws", f"{what} was repeated and changed {changed or 'its answer'}")
        return  # told from memory: what was refused then might be granted now
    if isinstance(answer, Refused):
        if changed or before.mesh != after.mesh:
            raise Violation("laws", f"{what} was refused ({answer.code}) and changed {changed or 'the mesh'}")
        kind = answer.code.removeprefix("limit.")
        if kind in TABLES and len(before.tables[kind]) < getattr(limits, kind):
            raise Violation("laws", f"{what} was refused ({answer.code}) with {len(before.tables[kind])} {kind}")
        return
    for name in changed:
        broken = next(LAWS[name](before, after, proposal), None) if name in LAWS else None
        if broken is not None:
            raise Violation("laws", f"{what} by {proposal.proposer}: {broken}")
    if before.mesh is not None:
        for broken in _of_the_mesh(before, after):
            raise Violation("laws", f"{what} by {proposal.proposer}: {broken}")


def _of_the_mesh(before: Picture, after: Picture) -> Iterator[str]:
    old, new = before.mesh, after.mesh
    assert old is not None
    if new is None or new.mesh_id != old.mesh_id:
        yield "the mesh is another one"
    elif new.epoch < old.epoch or new.feature_level < old.feature_level:
        yield "the mesh went back"
    elif new.feature_level > old.feature_level and any(
        member.feature_level < new.feature_level for member in _active(after)
    ):
        yield f"not everybody knows level {new.feature_level}"


def _of_members(before: Picture, after: Picture, proposal: Proposal) -> Iterator[str]:
    for node, member in before.members.items():
        if node not in after.members:
            yield f"{member.name} is forgotten"
        elif member.status is MemberStatus.REMOVED and after.members[node] != member:
            yield f"{member.name} was removed, and came back"
    if not any(member.trusted for member in _active(after)):
        yield "nobody is left whom the mesh trusts"
    names = [member.name for member in after.members.values()]
    if len(set(names)) < len(names):
        yield "two members have one name"


def _active(state: Picture) -> list[Any]:
    return [member for member in state.members.values() if member.status is not MemberStatus.REMOVED]


def _of_invites(before: Picture, after: Picture, proposal: Proposal) -> Iterator[str]:
    for token, new in after.invites.items():
        old = before.invites.get(token)
        if old is None or new is old:
            continue
        if len(new.used_by) > new.uses_max:
            yield f"{token} admitted more than {new.uses_max}"
        if new.used_by != old.used_by and (old.voided or proposal.time_ms >= old.expires_ms):
            yield f"{token} was spent when it was void"
        if old.voided and not new.voided:
            yield f"{token} is good again"


def _of_keys(before: Picture, after: Picture, proposal: Proposal) -> Iterator[str]:
    for purpose in {name for name, _ in before.keys}:
        old, new = _newest(before, purpose), _newest(after, purpose)
        if not old <= new <= old + 1:
            yield f"the newest {purpose} key was {old} and is {new}"
    for key in after.keys.values():
        for share in key.shares:
            holder = after.members.get(share.node_id)
            if holder is None or not holder.trusted or holder.status is MemberStatus.REMOVED:
                yield f"the {key.purpose} key {key.generation} is shared with {share.node_id}"


def _newest(state: Picture, purpose: str) -> int:
    return max((generation for name, generation in state.keys if name == purpose), default=0)


def _of_assignments(before: Picture, after: Picture, proposal: Proposal) -> Iterator[str]:
    for replica in after.assignments.keys() - before.assignments.keys():
        made = after.assignments[replica]
        member = after.members.get(made.node)
        if member is None or member.status is not MemberStatus.ACTIVE or made.node in after.outs:
            yield f"{replica} was put where nothing may be put"
        if (made.app, made.release) not in after.releases:
            yield f"{replica} is of a release that is not there"


def _of_apps(before: Picture, after: Picture, proposal: Proposal) -> Iterator[str]:
    for name, app in after.apps.items():
        if (name, app.current) not in after.releases:
            yield f"{name} has no release {app.current}"
        if name in before.apps and app.next_replica < before.apps[name].next_replica:
            yield f"a replica of {name} may get an old one's name"


def _of_layout(before: Picture, after: Picture, proposal: Proposal) -> Iterator[str]:
    old, new = before.layout.get("table"), after.layout.get("table")
    if old is None or new is old:
        return
    if new is None or new.version <= old.version:
        yield "the layout went back"
        return
    for partition in range(PARTITIONS):
        had, has = set(old.holders(partition)), set(new.holders(partition))
        if not has:
            yield f"nobody holds partition {partition}"
        elif has != set(old.incoming(partition)) and not has <= had and had & set(new.nodes):
            yield f"partition {partition} changed hands without a move"


def _of_files(before: Picture, after: Picture, proposal: Proposal) -> Iterator[str]:
    """A version that has a name of its own stays until it is named by what removes it."""
    entry = proposal.entry
    change = FILES.decode(entry.payload) if isinstance(entry, ForPart) else None
    for name in before.files.keys() & after.files.keys():
        (_, _, old), (_, _, new) = before.files[name], after.files[name]
        for key in (key for key in old if old[key] != new.get(key)):
            gone = {number for number, _ in old[key]} - {number for number, _ in new.get(key, ())}
            expired = change.versions if isinstance(change, Expire) and change.bucket == name else ()
            for number in gone:
                is_meant = change == DeleteVersion(name, key, number) or (key, number) in expired
                if not is_null_version(number) and not is_meant:
                    yield f"the version {number} of {key} in {name} is gone"


LAWS: dict[str, Callable[[Picture, Picture, Proposal], Iterator[str]]] = {
    "members": _of_members,
    "invites": _of_invites,
    "keys": _of_keys,
    "assignments": _of_assignments,
    "apps": _of_apps,
    "layout": _of_layout,
    "files": _of_files,
}
