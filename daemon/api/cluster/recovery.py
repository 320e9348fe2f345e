"""Routes that recover from a permanently lost quorum by starting a new epoch from the best surviving Raft log.

Recovery is never automatic. The preview lists the survivors and their log positions, and changes nothing. The request
to recover must name the mesh's id and the previewed epoch, so two concurrent requests start only one epoch.
"""

from __future__ import annotations

from collections.abc import Collection

import trio

from consensus.groups import SLOTS
from consensus.groups.directory import SLOT_BITS
from consensus.groups.recovery import GroupPosition
from consensus.ledger.recovery import Survivor
from consensus.replica.epochs import epoch_number, term_in_epoch
from daemon.api.body import json_of
from daemon.api.cluster.takeover import new_mark, node_to_take_over
from daemon.api.operations import Call, Operation
from daemon.api.services import Recovery, Services, node_hooks
from daemon.base.clock import deadline_in
from daemon.cluster.level_check import is_below_minimum
from daemon.cluster.sync_times import other_of_two
from daemon.cluster.takeover_mark import TakeoverMark, write_mark
from daemon.documents.recovery import Recovered, RecoveryPlan
from daemon.documents.recovery import Survivor as SurvivorDocument
from daemon.web.validation import schema
from mesh.errors import RefusedError, UnavailableError
from mesh.names import NodeId

RECOVER = schema(("mesh_id", "epoch"), mesh_id="string", epoch="integer", groups="integer[]")

SURVEY_S = 5.0
"""Each survivor has three seconds to answer."""

RECOVER_S = 30.0
"""The timeout for the best survivor to open the new epoch, and for this node to learn of it."""

SHARDS_S = 15.0
"""After that, for the survivors' extra copies of SQL shards to replace the lost holders."""


async def preview_recovery(call: Call) -> RecoveryPlan:
    services = call.services
    survivors, lost = await _find_survivors(services)
    plan = plan_document(services, survivors)
    plan["groups"] = sorted(map(_slot_of, lost))
    other = node_to_take_over(services, [each.node_id for each in survivors], has_leader=not plan["leaderless"])
    if other is not None and not is_below_minimum(services.ledger.state):
        plan["takeover_from"] = other.name
    if lost and not plan["leaderless"]:
        what = f"index {_groups(lost)} {'has' if len(lost) == 1 else 'have'} no quorum"
        then = (
            "each group would continue from its best reachable copy, and changes held only by unreachable nodes "
            "would be lost"
        )
        plan["leaderless"], plan["text"] = (
            True,
            f"{_describe_absent(services, survivors)}. The mesh has a leader, but {what}: {then}",
        )
    elif lost:
        plan["text"] += f". Index {_groups(lost)} would also be recovered, each from its best reachable copy"
    if all(each.leader is None for each in survivors):
        nodes = {each.node_id for each in survivors}
        for hooks in node_hooks(services):
            if hooks.recovery_preview is not None and (preview := hooks.recovery_preview(services, nodes)):
                plan["text"] += f". {preview}"
    missing_data = _describe_missing_data(services, survivors, lost)
    if all(survivor.leader is None for survivor in survivors):
        missing_data = _joined(
            missing_data, await services.shards.preview_recovery([each.node_id for each in survivors])
        )
    if missing_data:
        plan["text"] += (
            f". COMMITTED DATA WOULD BE LOST: {missing_data}. If you can start an unreachable node, do that instead"
        )
    return plan


def _describe_missing_data(
    services: Services, survivors: tuple[Survivor, ...], lost: dict[int, list[GroupPosition]]
) -> str:
    """Describe the state files that even the best survivors lack, and the data that is lost. Return "" if none."""
    found = []
    if not survivors[0].is_complete and all(survivor.leader is None for survivor in survivors):
        found.append(
            f"{_name(services, survivors[0].node_id)} has not fetched the SQL database or the object index. It "
            "continues with an old or empty one, so later transactions or some objects are missing. A node that "
            "returns does not restore them (the lost rows stay in its lost+found), so restore a backup"
        )
    if groups := [number for number, positions in lost.items() if not positions[0].is_complete]:
        found.append(f"the best copy of {_groups(groups)} has no object index, so its objects are missing")
    return "; ".join(found)


def _joined(*texts: str) -> str:
    return "; ".join(filter(None, texts))


async def _find_survivors(services: Services) -> tuple[tuple[Survivor, ...], dict[int, list[GroupPosition]]]:
    """Find the survivors of the cluster state and of the lost index groups, at once, because each takes seconds."""
    survivors: list[Survivor] = []

    async def collect() -> None:
        survivors.extend(await services.ledger.survivors(deadline=deadline_in(SURVEY_S)))

    async with trio.open_nursery() as nursery:
        nursery.start_soon(collect)
        lost = await services.group_recovery.lost(deadline=deadline_in(SURVEY_S))
    if _are_part_time(services, tuple(survivors)) and any(each.leader is not None for each in survivors):
        raise UnavailableError(  # a node without a vote takes longer to give up on its leader
            "cannot tell yet whether the mesh has lost its quorum",
            why="no always-on node responds, but the leader was heard a moment ago",
            hint="try again when `freecloud status` shows no quorum",
        )
    return tuple(survivors), lost


def _slot_of(number: int) -> int:
    return number % (1 << SLOT_BITS)


def _groups(numbers: Collection[int]) -> str:
    slots = ", ".join(str(slot) for slot in sorted(map(_slot_of, numbers)))
    return f"group {slots}" if len(numbers) == 1 else f"groups {slots}"


def plan_document(services: Services, survivors: tuple[Survivor, ...]) -> RecoveryPlan:
    """Describe what a recovery would do. `survivors` always includes this node."""
    mesh = services.ledger.state.mesh
    best, *_ = survivors
    in_contact = next((survivor for survivor in survivors if survivor.leader is not None), None)
    next_epoch = epoch_number(best.epoch) + 1
    if in_contact is not None:
        text = (
            f"{_name(services, in_contact.node_id)} is in contact with the leader "
            f"{_name(services, in_contact.leader)}: there is nothing to recover"
        )
    else:
        text = (
            f"{_describe_absent(services, survivors)}. {_describe_lost_logs(services, survivors)}"
            f"{_name(services, best.node_id)} has the most recent Raft log and would start epoch {next_epoch} from it. "
            "A node that returns later resyncs from the mesh, and changes that only it holds are moved to its "
            "lost+found"
        ) + _part_time_text(services, survivors)
    return {
        "mesh_id": mesh.mesh_id if mesh else None,
        "epoch": epoch_number(best.epoch),
        "next_epoch": next_epoch,
        "leaderless": in_contact is None,
        "groups": [],
        "survivors": [_row(services, survivor, best) for survivor in survivors],
        "text": text,
    }


def _are_part_time(services: Services, survivors: tuple[Survivor, ...]) -> bool:
    members = services.ledger.state.members
    return all(each.node_id in members and members[each.node_id].is_part_time for each in survivors)


def _part_time_text(services: Services, survivors: tuple[Survivor, ...]) -> str:
    """Explain a recovery in which no always-on node takes part."""
    if not _are_part_time(services, survivors):
        return ""
    name = _name(services, survivors[0].node_id)
    return (
        f". {name} is part-time: it lacks the changes that were made while it was away, and would become always-on. "
        "If it is only away from its network, do not recover"
    )


async def _wait_for_promotion(services: Services, best: NodeId, deadline: float) -> str:
    """Wait until the new leader has made itself always-on, and return a sentence about that."""
    with trio.move_on_at(deadline):
        while not services.ledger.state.members[best].is_always_on:
            await services.change_signal.wait_after(services.change_signal.count)
        return f", and {_name(services, best)} is always-on"
    return f"; run `freecloud nodes set {_name(services, best)} --always-on`"


def _row(services: Services, survivor: Survivor, best: Survivor) -> SurvivorDocument:
    notes = []
    if survivor.node_id == best.node_id:
        notes.append("most recent log")
    if not survivor.is_complete:
        notes.append("has not fetched all data")
    if survivor.node_id == services.identity.node_id:
        notes.append("this node")
    if survivor.leader is not None:
        notes.append(f"in contact with {_name(services, survivor.leader)}")
    return {
        "name": _name(services, survivor.node_id),
        "id": survivor.node_id,
        "epoch": epoch_number(survivor.epoch),
        "term": term_in_epoch(survivor.term),
        "index": survivor.index,
        "text": ", ".join(notes),
    }


def _describe_absent(services: Services, survivors: tuple[Survivor, ...]) -> str:
    """Name the trusted nodes that do not respond. The changes that only they hold would be lost."""
    answering = {survivor.node_id for survivor in survivors}
    members = services.ledger.state.active_members().values()
    absent = sorted(member.name for member in members if member.trusted and member.node_id not in answering)
    return (
        f"not responding: {', '.join(absent)}" if absent else "all nodes respond, but none is in contact with a leader"
    )


def _describe_lost_logs(services: Services, survivors: tuple[Survivor, ...]) -> str:
    """Name the survivors whose Raft log is not the registered one. The changes that they acknowledged are lost."""
    names = []
    for survivor in survivors:
        member = services.ledger.state.members.get(survivor.node_id)
        hello = services.peers.hello_of(survivor.node_id)
        store_id = hello.store_id if hello else None
        if survivor.node_id == services.identity.node_id:
            store_id = services.ledger.statistics().log.store_id
        if member is not None and store_id not in (None, member.boot.store_id):
            names.append(member.name)
    return "".join(
        f"{name} has lost its Raft state: changes that only it held are in none of these logs. "
        for name in sorted(names)
    )


def check_mesh_id(services: Services, mesh_id: str) -> None:
    mesh = services.ledger.state.mesh
    if mesh is None or mesh_id != mesh.mesh_id:
        raise RefusedError(
            "the given id is not this mesh's id", hint="see `freecloud status --json`", code="recover.mesh"
        )


async def recover(call: Call) -> Recovered:
    services, wanted = call.services, await json_of(call, RECOVER)
    check_mesh_id(services, wanted["mesh_id"])
    result, recovery = await recover_quorum(services, wanted["epoch"], wanted.get("groups"))
    if recovery is not None:
        for hooks in node_hooks(services):
            if hooks.after_recovery is not None and (outcome := await hooks.after_recovery(services, recovery)):
                result["text"] += f". {outcome}"
    return result


async def recover_quorum(
    services: Services, number: int, slots: Collection[int] | None, mark: TakeoverMark | None = None
) -> tuple[Recovered, Recovery | None]:
    """Open epoch `number` of the cluster state, and recover the index groups in `slots`, or all that need it.

    The second result is None if the cluster state has a leader, so that only index groups were recovered.

    Args:
        mark: That of the takeover which this recovery begins.
    """
    deadline = deadline_in(RECOVER_S)
    survivors, lost = await _find_survivors(services)
    named = SLOTS if slots is None else slots
    shown = named if number == epoch_number(survivors[0].epoch) + 1 else ()
    lost = {number: positions for number, positions in lost.items() if _slot_of(number) in shown}
    leader = next((survivor.leader for survivor in survivors if survivor.leader is not None), None)
    missing_data = _describe_missing_data(services, survivors, lost)
    loss = f". COMMITTED DATA WAS LOST: {missing_data}" if missing_data else ""
    needs_promotion = _are_part_time(services, survivors)
    ledger_source = survivors[0].node_id if leader is None else None
    if (mark := mark or _mark_for_postgres(services, survivors)) is not None and leader is None:
        await trio.to_thread.run_sync(write_mark, services.home, mark)
    for positions in lost.values():  # first, because a copied node rejoins the groups as soon as its boot is registered
        await services.group_recovery.recover(positions, ledger_source=ledger_source, deadline=deadline)
    if lost and leader is not None:
        await services.group_recovery.finish(lost, deadline=deadline)
        text = f"recovered index {_groups(lost)}; the cluster state is unchanged{loss}"
        return {"epoch": epoch_number(survivors[0].epoch), "leader": _name(services, leader), "text": text}, None
    best = await services.ledger.recover(number, deadline=deadline)
    await services.group_recovery.finish(lost, deadline=deadline)
    nodes = {survivor.node_id for survivor in survivors}
    shards, unfinished = await services.shards.finish_recovery(nodes, deadline=deadline_in(SHARDS_S))
    if shards:
        loss = f". COMMITTED DATA WAS LOST: {_joined(missing_data, shards)}"
    if unfinished:
        loss += f". Note that {unfinished}"
    opened = services.ledger.state.mesh
    epoch = epoch_number(opened.epoch) if opened is not None else number
    role = await _wait_for_promotion(services, best, deadline) if needs_promotion else ""
    text = f"recovered the mesh from the Raft log of {_name(services, best)}; it is now in epoch {epoch}{role}{loss}"
    recovery = Recovery(nodes, best, were_part_time=needs_promotion)
    return {"epoch": epoch, "leader": _name(services, best), "text": text}, recovery


def _mark_for_postgres(services: Services, survivors: tuple[Survivor, ...]) -> TakeoverMark | None:
    """Leave a takeover unfinished if one of two nodes is lost with a copy of PostgreSQL, so that the copy is kept."""
    other = other_of_two(services.ledger.state, services.identity.node_id)
    if other is None or any(each.node_id == other.node_id for each in survivors):
        return None
    mark = new_mark(services, other)
    return mark if mark.postgres_member else None


def _name(services: Services, node_id: NodeId | None) -> str:
    member = services.ledger.state.members.get(node_id) if node_id is not None else None
    return member.name if member is not None else str(node_id)[:8]


OPERATIONS = (
    Operation("GET", "/v1/recover", "admin", "Preview a recovery from a lost quorum", preview_recovery, RecoveryPlan),
    Operation("POST", "/v1/recover", "admin", "Recover from a lost quorum", recover, Recovered, RECOVER),
)
