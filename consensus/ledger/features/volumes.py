"""The cluster state for volumes: the node and the folder that hold each one, its snapshots, and operations on it.

An operation fills new folders and never changes the old ones. One entry then switches to the new folders, or abandons
them. A node deletes a folder only when this state lists it as a leftover that is not kept.

The folder of a replicated volume is in the app's store, whose members `volume_members` changes. The volumes' node is
always that of the primary.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import replace
from types import MappingProxyType

from consensus.ledger.features.replica_sets import Keep, Member, Retired
from consensus.ledger.features.volume_members import NOT_ALL, StoreMembers
from consensus.ledger.features.volume_records import (
    ID,
    NAME,
    PART,
    VOLUMES,
    AbortOperation,
    AddVolume,
    AdvanceOperation,
    AllowStranding,
    AppVolumes,
    BeginOperation,
    ChangeMembers,
    ConfirmBarrier,
    DiscardLeftovers,
    DiscardStores,
    DropSnapshots,
    ForcePrimary,
    KeepPort,
    Leftover,
    MembersEntry,
    OperationKind,
    Outcome,
    Phase,
    RecordSnapshot,
    RemoveVolumes,
    Replication,
    ReportVolumes,
    RequestMove,
    RestartPrimary,
    RetiredStore,
    SetOwners,
    Tidied,
    TidiedStores,
    Volume,
    VolumeOperation,
    VolumeSnapshot,
    VolumesSnapshot,
)
from consensus.ledger.features.volume_retention import outlives, with_retention
from consensus.ledger.ledger_entries import Refused, Result
from consensus.ledger.ledger_facts import Context, Facts, conflict, done, missing, refused, usage
from consensus.ledger.records import MemberStatus
from mesh.errors import DamagedError, ProtocolError
from mesh.names import NodeId

LEVEL = 24
SHARING_LEVEL = 27
"""The feature level that adds volumes of containers, which several apps may mount."""

APPS_MAX = 1000
VOLUMES_MAX, EARLIER_VOLUMES_MAX = 64, 16
"""Of one app, including those that its manifest no longer names; the second applies below `SHARING_LEVEL`."""

LEFTOVERS_MAX, OUTCOMES_MAX, TEXT_CHARACTERS_MAX = 4096, 64, 600

RELOCATIONS = (OperationKind.MOVE, OperationKind.RECOVER)
"""To another node, these fill plain folders for all volumes, and so end their replication.

In place, a move takes some volumes into the store or out of it, and a recovery fills the stranded ones.
"""


class VolumesState:
    """The sub-state-machine for volumes; see `consensus.fsm.parts.Part`."""

    name = PART

    def __init__(self, facts: Callable[[], Facts]) -> None:
        self._facts = facts
        self._apps: dict[str, AppVolumes] = {}
        self.apps: Mapping[str, AppVolumes] = MappingProxyType(self._apps)
        self.leftovers: tuple[Leftover, ...] = ()
        self.outcomes: tuple[Outcome, ...] = ()
        """The latest operations of all apps, oldest first."""
        self.dead_repositories: tuple[str, ...] = ()
        """The repositories of removed volumes, until the leader has deleted them."""
        self._members = StoreMembers(facts)

    @property
    def retired(self) -> tuple[RetiredStore, ...]:
        """The stores of former members, until their nodes have deleted them."""
        return self._members.retired

    def outcome(self, operation_id: str) -> Outcome | None:
        return next((each for each in self.outcomes if each.operation.id == operation_id), None)

    def folders_on(self, node: NodeId, *, in_store: bool = False) -> set[tuple[str, str, str]]:
        """Return the app, the volume name and the id of each folder that a node is known to have.

        Args:
            in_store: Return the folders in the stores of the node's primaries, instead of its plain folders.
        """
        leftovers = (each for each in self.leftovers if (each.node, each.is_replicated) == (node, in_store))
        known = {(each.app, each.name, each.folder) for each in leftovers}
        for record in self._apps.values():
            if record.node == node:
                volumes = (each for each in record.volumes if each.is_replicated == in_store and not each.is_stranded)
                known |= {(record.app, volume.name, volume.folder) for volume in volumes}
            operation = record.operation
            if operation is not None and operation.target == node and operation.kind is not OperationKind.CONVERT:
                names = (name for name in operation.names if record.fills_store(name) == in_store)
                known |= {(record.app, name, operation.id) for name in names}
        return known

    def stores_on(self, node: NodeId) -> set[tuple[str, str]]:
        """Return the app and the member id of each store that a node is known to have."""
        known = {(each.app, each.copy.id) for each in self.retired if each.copy.node == node}
        for record in self._apps.values():
            if record.replication is not None and (member := record.replication.member_on(node)) is not None:
                known.add((record.app, member.id))
            operation = record.operation
            if operation is not None and (operation.kind, operation.target) == (OperationKind.CONVERT, node):
                known.add((record.app, operation.id))
        return known

    def forget(self, node: NodeId) -> None:
        """Forget the plain leftovers and the retired stores of a node that was removed. The planner removes members."""
        self.leftovers = tuple(each for each in self.leftovers if each.node != node or each.is_replicated)
        self._members.forget(node)

    def run(self, payload: bytes, context: Context) -> Result:
        if self._facts().founded.feature_level < LEVEL:
            return refused("upgrade-needed", "this mesh cannot record volumes yet", hint="upgrade all trusted nodes")
        try:
            change: object = VOLUMES.decode(payload)
        except ProtocolError as error:
            return refused("unreadable", "this entry about volumes cannot be read", str(error))
        match change:
            case AddVolume():
                return self._add(change, context)
            case RecordSnapshot():
                return self._record_snapshot(change, context)
            case ReportVolumes():
                return self._report(change, context)
            case KeepPort():
                return self._keep_port(change)
            case BeginOperation():
                return self._begin(change, context)
            case AdvanceOperation():
                return self._advance(change, context)
            case AbortOperation():
                return self._abort(change, context)
            case RemoveVolumes():
                return self._remove(change, context)
            case DropSnapshots():
                return self._drop_snapshots(change)
            case DiscardLeftovers():
                return self._discard(change)
            case Tidied():
                return self._tidied(change, context)
            case (
                ChangeMembers() | ConfirmBarrier() | RestartPrimary() | ForcePrimary() | SetOwners() | AllowStranding()
            ):
                return self._change_members(change, context)
            case RequestMove():
                return self._request_move(change, context)
            case DiscardStores() | TidiedStores():
                return self._tidy_stores(change, context)
        return refused("unreadable", "this entry about volumes cannot be read")

    def _add(self, change: AddVolume, context: Context) -> Result:
        if not _is_valid(change.app, change.name, change.folder):
            return usage("invalid volume")
        if change.app not in self._facts().apps and not self._has_sharing():  # an app that mounts it may be first
            return missing(f"no app {change.app}")
        record = self._apps.get(change.app) or AppVolumes(change.app, context.proposer, change.folder)
        if record.node != context.proposer or record.volume(change.name) is not None:
            return conflict(f"cannot create volume {change.name} of {change.app}", "the app's volumes exist already")
        if refusal := _refuse_busy(record) or self._refuse_full(record):
            return refusal
        group = record.replication
        if change.replication and (group is None or group.id != change.replication):
            return conflict(f"cannot create volume {change.name} of {change.app}", "its store was replaced meanwhile")
        if (change.app, change.name, change.folder) in self.folders_on(record.node, in_store=True):
            return conflict(f"cannot create volume {change.name} of {change.app}", "its folder was set aside meanwhile")
        volume = Volume(change.name, change.folder, is_replicated=bool(change.replication))
        self._apps[record.app] = _with_volumes(record, [volume])
        return done()

    def _refuse_full(self, record: AppVolumes) -> Refused | None:
        hint = "delete an unused volume with `freecloud volumes rm`"
        if record.app not in self._apps and len(self._apps) >= APPS_MAX:
            return refused("limit.volumes", f"{APPS_MAX} apps have volumes", hint=hint)
        if len(record.volumes) >= (limit := VOLUMES_MAX if self._has_sharing() else EARLIER_VOLUMES_MAX):
            return refused("limit.volumes", f"{record.app} has {limit} volumes", hint=hint)
        return None

    def _has_sharing(self) -> bool:
        return self._facts().founded.feature_level >= SHARING_LEVEL

    def _record_snapshot(self, change: RecordSnapshot, context: Context) -> Result:
        record, what = self._apps.get(change.app), f"cannot record a snapshot of {change.app}"
        mine = (context.proposer, change.repository, change.epoch)
        if record is None or (record.node, record.repository, record.epoch) != mine:
            return conflict(what, "its volumes were moved or replaced meanwhile")
        if record.replication is not None and record.replication.is_cut_off:
            return conflict(what, "its primary is being replaced")
        operation = record.operation
        if operation is not None and (operation.kind is OperationKind.RECOVER or operation.phase is Phase.FINISHING):
            return conflict(what, f"their {operation.kind.noun} is in progress")
        if not all(record.volume(part.name) and re.fullmatch(r"[0-9a-f]{64}", part.restic_id) for part in change.parts):
            return usage(what, "it names an unknown volume or an invalid id")
        if any(part.ownership for part in change.parts) and not self._has_sharing():
            return refused("upgrade-needed", "this mesh cannot record a container's volumes yet")
        if change.operation:
            if operation is None or (operation.id, operation.phase) != (change.operation, change.phase):
                return conflict(what, "its operation has ended")
            if (following := _phase_after_snapshot(operation, change)) is None:
                return usage(what, f"it does not complete a step of the {operation.kind.noun}")
            unsaved = operation.unsaved if operation.kind is OperationKind.CONVERT else change.failure
            operation = replace(operation, phase=following, unsaved=unsaved[:TEXT_CHARACTERS_MAX])
        number = 0
        if change.parts:
            record, number = _with_snapshot(record, change, context.time_ms - max(change.age_ms, 0))
        if change.operation and operation is not None:
            record = replace(record, operation=replace(operation, replaced=number))
        self._apps[record.app] = with_retention(record, context.time_ms)
        return done(str(number))

    def _report(self, change: ReportVolumes, context: Context) -> Result:
        record, used = self._apps.get(change.app), dict(change.used_bytes)
        if record is None or (record.node, record.epoch) != (context.proposer, change.epoch):
            return conflict(f"cannot report on the volumes of {change.app}", "they were moved or replaced meanwhile")
        volumes = tuple(replace(each, used_bytes=used.get(each.name, each.used_bytes)) for each in record.volumes)
        self._apps[record.app] = replace(record, volumes=volumes, problem=change.problem[:TEXT_CHARACTERS_MAX])
        return done()

    def _keep_port(self, change: KeepPort) -> Result:
        if not 0 < change.port < 1 << 16:
            return usage(f"invalid port {change.port}")
        if (record := self._apps.get(change.app)) is None:
            return missing(f"{change.app} has no volumes")
        self._apps[record.app] = replace(record, port=record.port or change.port)
        return done()

    def _begin(self, change: BeginOperation, context: Context) -> Result:
        operation, facts = change.operation, self._facts()
        record, kind = self._apps.get(change.app), operation.kind
        if not all(_is_valid(change.app, name, operation.id) for name in operation.names or ("a",)):
            return usage(f"invalid name of an app or a volume in a {kind.value}")
        if (0 if record is None else record.epoch) != change.epoch:
            return conflict(f"the volumes of {change.app} were changed meanwhile", "their epoch differs")
        if record is None and kind is not OperationKind.IMPORT:
            return missing(f"{change.app} has no volumes")
        record = record or AppVolumes(change.app, operation.target, operation.id)
        if refusal := _refuse_another(record, kind) or self._refuse_operation(record, operation):
            return refusal
        target = facts.active(operation.target)
        is_new = operation.target != record.node or not record.volumes
        if target is None or not target.trusted or (is_new and target.status is MemberStatus.DRAINING):
            return conflict(f"cannot put the volumes of {record.app} on that node", "it is not an active trusted node")
        if kind in RELOCATIONS and operation.target != record.node:
            operation = replace(operation, names=tuple(volume.name for volume in record.volumes))
        operation = replace(operation, phase=_first_phase(operation), started_ms=context.time_ms)
        record = self._end_move(record, f"their {kind.noun} has begun", context.time_ms)
        self._apps[record.app] = replace(record, operation=operation)
        return done()

    def _refuse_operation(self, record: AppVolumes, operation: VolumeOperation) -> Refused | None:
        what = f"cannot {operation.kind.value} the volumes of {record.app}"
        folders = self.folders_on(operation.target) | self.folders_on(operation.target, in_store=True)
        if any(folder == operation.id for _, _, folder in folders) or self._members.is_retired(
            record.app, operation.id
        ):
            return conflict(what, "the operation's id was used before")
        is_in_place = operation.target == record.node
        may_fill_store = is_in_place and operation.kind in (OperationKind.IMPORT, OperationKind.MOVE)
        if operation.is_replicated and not (may_fill_store and record.replication is not None):
            return usage(what, "only an import or a move in place can put a volume into a store, which must exist")
        if record.stranded and operation.kind in (OperationKind.MOVE, OperationKind.CONVERT):
            return conflict(what, f"the volume {record.stranded[0]} is not recovered yet")
        if operation.kind in RELOCATIONS:
            is_pointless = is_in_place and not _changes_in_place(record, operation)
            return usage(what, "they are on that node already") if is_pointless else None
        if operation.target != record.node or not 0 < len(set(operation.names)) == len(operation.names):
            return usage(what, "the operation is invalid")
        if operation.kind is OperationKind.CONVERT:
            if record.replication is not None:
                return conflict(what, "the app has a store already")
            return None if all(map(record.volume, operation.names)) else usage(what, "it names an unknown volume")
        if operation.kind is OperationKind.IMPORT:
            if len(operation.names) != 1 or not operation.upload:
                return usage(what, "an import needs one volume and an archive")
            return None if record.volume(operation.names[0]) else self._refuse_full(record)
        snapshot = record.snapshot(operation.snapshot)
        if snapshot is None or not all(snapshot.part(name) for name in operation.names):
            return missing(f"{record.app} has no snapshot {operation.snapshot} of {', '.join(operation.names)}")
        return None

    def _advance(self, change: AdvanceOperation, context: Context) -> Result:
        record = self._apps.get(change.app)
        operation = None if record is None else record.operation
        mine = (change.operation, change.phase, context.proposer)
        if record is None or operation is None or (operation.id, operation.phase, operation.target) != mine:
            return conflict(f"cannot continue an operation on the volumes of {change.app}", "it has ended or moved on")
        if operation.phase not in (Phase.COPYING, Phase.FINISHING):
            return usage("the target has no step in this phase")
        if operation.kind is OperationKind.CONVERT:
            self._commit_conversion(record, operation, change.has_owners, context)
        elif record.replication is not None and record.replication.is_held and operation.target == record.node:
            return conflict(
                f"cannot continue the {operation.kind.noun} of {record.app}", "its primary is being replaced"
            )
        elif operation.phase is Phase.COPYING and operation.kind is not OperationKind.RECOVER:
            self._apps[record.app] = replace(record, operation=replace(operation, phase=Phase.STOPPING))
        else:
            self._commit(record, operation, context.time_ms)
        return done()

    def _commit(self, record: AppVolumes, operation: VolumeOperation, now_ms: int) -> None:
        is_kept = operation.kind is OperationKind.RECOVER or bool(operation.unsaved)
        old = [volume for volume in record.volumes if volume.name in operation.names]
        new = [_refilled(record, name, operation.id) for name in operation.names]
        if record.replication is not None and operation.target != record.node:
            self._leave_folders(record, record.plain, is_kept, now_ms)
            record = self._end_replication(record, record.replication, now_ms, keeps_stores=is_kept)
        else:
            self._leave_folders(record, old, is_kept, now_ms)
            record = self._end_unused_replication(_with_volumes(record, new), now_ms)
        if operation.kind is OperationKind.RESTORE:
            new = [replace(volume, snapshot=operation.snapshot, saved_ms=now_ms, is_imported=False) for volume in new]
        elif operation.kind is OperationKind.IMPORT:
            new = [replace(volume, saved_ms=0, is_imported=True) for volume in new]
        after = replace(record, node=operation.target, epoch=record.epoch + 1, operation=None, problem="")
        self._apps[record.app] = _with_volumes(after, new)
        self._ended(Outcome(record.app, operation, "", now_ms))

    def _commit_conversion(
        self, record: AppVolumes, operation: VolumeOperation, has_owners: bool, context: Context
    ) -> None:
        """Switch to the new store. The plain folders share their files with it, so they are discarded at once."""
        now_ms, old = context.time_ms, [volume for volume in record.volumes if volume.name in operation.names]
        self._leave_folders(record, old, False, now_ms)
        chain, reason = (Member(operation.id, record.node, context.index),), "the volumes were converted"
        group = Replication(operation.id, chain, changed_ms=now_ms, reason=reason, has_owners=has_owners)
        after = replace(record, epoch=record.epoch + 1, operation=None, problem="", replication=group)
        self._apps[record.app] = _with_volumes(after, (replace(each, is_replicated=True) for each in old))
        self._ended(Outcome(record.app, operation, "", now_ms))

    def _abort(self, change: AbortOperation, context: Context) -> Result:
        record, error = self._apps.get(change.app), change.error[:TEXT_CHARACTERS_MAX] or "it failed"
        if record is not None and record.operation is not None and record.operation.id == change.operation:
            self._put(self._abandon(record, error, context.time_ms))
        elif record is not None and (move := _move_of(record)) is not None and move.id == change.operation:
            self._put(self._end_move(record, error, context.time_ms))
        else:
            return conflict(f"cannot cancel an operation on the volumes of {change.app}", "it has ended")
        return done()

    def _abandon(self, record: AppVolumes, error: str, now_ms: int) -> AppVolumes:
        """End the operation in progress, if there is one, and discard what it has filled."""
        if (operation := record.operation) is None:
            return record
        if operation.kind is OperationKind.CONVERT:
            self._members.retire(record.app, operation.id, [Retired(operation.id, operation.target, Keep.NO, now_ms)])
        else:
            left = Leftover(record.app, operation.target, "", operation.id, False, now_ms)
            self._leave(replace(left, name=name, is_replicated=record.fills_store(name)) for name in operation.names)
        self._ended(Outcome(record.app, operation, error, now_ms))
        return replace(record, operation=None)

    def _change_members(self, entry: MembersEntry, context: Context) -> Result:
        if (record := self._apps.get(entry.app)) is None:
            return conflict(f"cannot change the members that replicate {entry.app}", "its volumes were removed")
        group = self._members.apply(record, entry, context)
        if isinstance(group, Refused):
            return group
        before, record = record.replication, replace(record, replication=group)
        if isinstance(entry, ForcePrimary) or group.primary.node != record.node:
            record = self._follow_primary(record, group, context.time_ms)
        elif before is not None and _has_given_up_move(before, group):
            record = self._end_move(record, f"the hand-over was given up, because {group.reason}", context.time_ms)
        self._apps[record.app] = record
        return done()

    def _follow_primary(self, record: AppVolumes, group: Replication, now_ms: int) -> AppVolumes:
        """Give the volumes to a new primary. Their new epoch refuses the snapshots and reports of the old one."""
        node = group.primary.node
        record = self._abandon(record, f"the primary was replaced, because {group.reason}", now_ms)
        self.leftovers = tuple(
            replace(each, node=node) if each.is_replicated and each.app == record.app else each
            for each in self.leftovers
        )
        record = replace(record, replication=replace(group, may_strand=False))
        if node != record.node:
            self._leave_folders(record, record.plain, True, now_ms)
            record = _with_volumes(record, (replace(each, is_stranded=True) for each in record.plain))
        if group.move is not None and group.move.target == node:
            record = self._end_move(record, "", now_ms)
        return replace(record, node=node, epoch=record.epoch + 1, problem="")

    def _request_move(self, change: RequestMove, context: Context) -> Result:
        record, operation, what = self._apps.get(change.app), change.operation, f"cannot move {change.app}"
        if record is None or record.epoch != change.epoch:
            return conflict(f"the volumes of {change.app} were changed meanwhile", "their epoch differs")
        if operation.kind is not OperationKind.MOVE or not re.fullmatch(ID, operation.id):
            return usage(what, "the operation is invalid")
        if record.replication is None or not record.is_fully_replicated:
            return conflict(what, NOT_ALL)
        if refusal := _refuse_another(record, operation.kind):
            return refusal
        if operation.target == record.node:
            return usage(what, "its volumes are on that node already")
        target = self._facts().active(operation.target)
        if target is None or not target.trusted or target.status is MemberStatus.DRAINING:
            return conflict(f"cannot put the volumes of {record.app} on that node", "it is not an active trusted node")
        move = replace(operation, names=tuple(each.name for each in record.volumes), started_ms=context.time_ms)
        self._apps[record.app] = replace(record, replication=replace(record.replication, move=move))
        return done()

    def _end_move(self, record: AppVolumes, error: str, now_ms: int) -> AppVolumes:
        """Record the outcome of the requested move, if there is one. A hand-over that has begun goes on."""
        group = record.replication
        if group is None or group.move is None:
            return record
        self._ended(Outcome(record.app, group.move, error, now_ms))
        return replace(record, replication=replace(group, move=None, revision=group.revision + 1))

    def _end_replication(
        self, record: AppVolumes, group: Replication, now_ms: int, *, keeps_stores: bool
    ) -> AppVolumes:
        """Retire an app's stores with the leftovers in them. The primary's stays if one of those awaits a user."""
        inside = [each for each in self.leftovers if each.is_replicated and each.app == record.app]
        self.leftovers = tuple(each for each in self.leftovers if each not in inside)
        keeps_primary = any(each.is_kept for each in inside)
        self._members.end(record.app, group, now_ms, keeps_all=keeps_stores, keeps_primary=keeps_primary)
        return replace(self._end_move(record, "the volumes are no longer replicated", now_ms), replication=None)

    def _end_unused_replication(self, record: AppVolumes, now_ms: int) -> AppVolumes:
        if record.replication is None or any(volume.is_replicated for volume in record.volumes):
            return record
        return self._end_replication(record, record.replication, now_ms, keeps_stores=False)

    def _tidy_stores(self, change: DiscardStores | TidiedStores, context: Context) -> Result:
        if not re.fullmatch(NAME, change.app):
            return usage("invalid name of an app")
        if isinstance(change, DiscardStores):
            self._members.discard(change)
        else:
            self._members.tidy(change, self.stores_on(context.proposer), context)
        return done()

    def _remove(self, change: RemoveVolumes, context: Context) -> Result:
        record = self._apps.get(change.app)
        if record is None or record.epoch != change.epoch:
            return conflict(f"the volumes of {change.app} were changed meanwhile", "their epoch differs")
        if refusal := _refuse_busy(record):
            return refusal
        old = [volume for volume in record.volumes if volume.name in change.names]
        self._leave_folders(record, old, False, context.time_ms)
        snapshots = (
            replace(each, parts=tuple(part for part in each.parts if part.name not in change.names))
            for each in record.snapshots
        )
        volumes = tuple(volume for volume in record.volumes if volume not in old)
        record = self._end_unused_replication(replace(record, volumes=volumes), context.time_ms)
        kept = tuple(each for each in snapshots if each.parts)
        self._put(replace(record, epoch=record.epoch + 1, snapshots=kept, problem=""))
        return done()

    def _drop_snapshots(self, change: DropSnapshots) -> Result:
        record = self._apps.get(change.app)
        if record is None or record.epoch != change.epoch:
            return conflict(f"the volumes of {change.app} were changed meanwhile", "their epoch differs")
        if refusal := _refuse_busy(record):
            return refusal
        self._apps[record.app] = without_snapshots(record, change.numbers)
        return done()

    def _discard(self, change: DiscardLeftovers) -> Result:
        self.leftovers = tuple(
            replace(each, is_kept=False)
            if each.app == change.app and (each.name, each.folder) in change.folders
            else each
            for each in self.leftovers
        )
        return done()

    def _tidied(self, change: Tidied, context: Context) -> Result:
        me = context.proposer
        new = [*self._unknown(change.found, me, in_store=False), *self._unknown(change.found, me, in_store=True)]
        self.leftovers = tuple(each for each in self.leftovers if each.node != me or each not in change.deleted)
        self._leave(replace(each, node=me, is_kept=True, since_ms=context.time_ms) for each in new)
        self.dead_repositories = tuple(each for each in self.dead_repositories if each not in change.repositories)
        return done()

    def _unknown(self, folders: Iterable[Leftover], node: NodeId, *, in_store: bool) -> list[Leftover]:
        """Select the folders that a node has found but is not known to have. Only a primary can report a store's."""
        found = {(each.app, each.name, each.folder): each for each in folders if each.is_replicated == in_store}
        if in_store:
            led = {app for app, each in self._apps.items() if each.replication is not None and each.node == node}
            found = {key: each for key, each in found.items() if each.app in led}
        return [
            found[key] for key in sorted(found.keys() - self.folders_on(node, in_store=in_store)) if _is_valid(*key)
        ]

    def _put(self, record: AppVolumes) -> None:
        if record.volumes:
            self._apps[record.app] = record
        else:
            del self._apps[record.app]
            self.dead_repositories = (*self.dead_repositories, record.repository)[-LEFTOVERS_MAX:]

    def _leave_folders(self, record: AppVolumes, volumes: Iterable[Volume], is_kept: bool, now_ms: int) -> None:
        """Make the folders of volumes leftovers. That of a stranded volume is one already."""
        self._leave(_left(record, each, is_kept, now_ms) for each in volumes if not each.is_stranded)

    def _leave(self, leftovers: Iterable[Leftover]) -> None:
        """Add leftovers. One that the limit pushes out is not lost: its node reports it again, as a kept one."""
        new = (each for each in leftovers if each.is_replicated or self._facts().active(each.node) is not None)
        self.leftovers = (*self.leftovers, *new)[-LEFTOVERS_MAX:]

    def _ended(self, outcome: Outcome) -> None:
        self.outcomes = (*self.outcomes, outcome)[-OUTCOMES_MAX:]

    def snapshot(self, at: int) -> bytes:
        apps = tuple(self._apps[name] for name in sorted(self._apps))
        state = VolumesSnapshot(apps, self.leftovers, self.outcomes, self.dead_repositories, self.retired)
        return b"" if state == VolumesSnapshot() else VOLUMES.encode_oldest(state)

    def check(self, payload: bytes) -> None:
        _read(payload)

    def restore(self, payload: bytes) -> None:
        state = _read(payload)
        self._apps.clear()
        self._apps.update({record.app: record for record in state.apps})
        self.leftovers, self.outcomes, self.dead_repositories = state.leftovers, state.outcomes, state.dead_repositories
        self._members.retired = state.retired


def _is_valid(app: str, name: str, folder: str) -> bool:
    return bool(re.fullmatch(NAME, app) and re.fullmatch(NAME, name) and re.fullmatch(ID, folder))


def _refuse_busy(record: AppVolumes) -> Refused | None:
    if record.operation is not None:
        return _busy(record, record.operation)
    if record.replication is not None and record.replication.is_held:
        why = "their primary is being replaced"
        return refused("volume.busy", f"the volumes of {record.app} are busy", why, "try again in a moment")
    return None


def _refuse_another(record: AppVolumes, kind: OperationKind) -> Refused | None:
    """Refuse a new operation. A recovery need not wait for a change of the primary, which may never end."""
    if record.operation is None and kind is OperationKind.RECOVER:
        return None
    move = _move_of(record)
    return _refuse_busy(record) if move is None else _busy(record, move)


def _busy(record: AppVolumes, operation: VolumeOperation) -> Refused:
    hint = f"wait for it, or run `freecloud volumes cancel {record.app}`"
    why = f"their {operation.kind.noun} is in progress"
    return refused("volume.busy", f"the volumes of {record.app} are busy", why, hint)


def _move_of(record: AppVolumes) -> VolumeOperation | None:
    return None if record.replication is None else record.replication.move


def _has_given_up_move(before: Replication, after: Replication) -> bool:
    """Check whether a step has ended the hand-over to the target of the requested move, without a promotion."""
    target = None if before.move is None else before.member_on(before.move.target)
    return target is not None and before.successor == target.id and not after.is_held


def _changes_in_place(record: AppVolumes, operation: VolumeOperation) -> bool:
    """Check that a move or a recovery on the volumes' own node has something to do for each volume that it names."""
    if operation.kind is OperationKind.RECOVER:
        possible = set(record.stranded)
    else:
        possible = {each.name for each in record.volumes if each.is_replicated != operation.is_replicated}
    return 0 < len(operation.names) == len(possible.intersection(operation.names))


def _refilled(record: AppVolumes, name: str, folder: str) -> Volume:
    """Return a volume with the folder that the operation in progress has filled."""
    volume = record.volume(name) or Volume(name, "")
    return replace(volume, folder=folder, is_replicated=record.fills_store(name), is_stranded=False)


def _first_phase(operation: VolumeOperation) -> Phase:
    if operation.kind is OperationKind.CONVERT:
        return Phase.STOPPING if operation.unsaved else Phase.SAVING
    return Phase.SAVING if operation.kind is OperationKind.MOVE else Phase.COPYING


def _phase_after_snapshot(operation: VolumeOperation, change: RecordSnapshot) -> Phase | None:
    """Return the operation's next phase, or None if the snapshot does not complete its present one."""
    saved, needed = {part.name for part in change.parts}, set(operation.names)
    if operation.kind is OperationKind.CONVERT:
        if not operation.unsaved and (change.failure or not saved >= needed):
            return None
        return {Phase.SAVING: Phase.STOPPING, Phase.STOPPING: Phase.FINISHING}.get(change.phase)
    if operation.kind is OperationKind.MOVE and not saved >= needed:
        return None
    return {Phase.SAVING: Phase.COPYING, Phase.STOPPING: Phase.FINISHING}.get(change.phase)


def _left(record: AppVolumes, volume: Volume, is_kept: bool, now_ms: int) -> Leftover:
    left = Leftover(record.app, record.node, volume.name, volume.folder, is_kept, now_ms)
    return replace(left, is_replicated=volume.is_replicated)


def _with_volumes(record: AppVolumes, volumes: Iterable[Volume]) -> AppVolumes:
    """Add volumes, or replace those of the same names."""
    named = {volume.name: volume for volume in (*record.volumes, *volumes)}
    return replace(record, volumes=tuple(named[name] for name in sorted(named)))


def _with_snapshot(record: AppVolumes, change: RecordSnapshot, at_ms: int) -> tuple[AppVolumes, int]:
    """Add a snapshot and return its number. One that repeats the last is left out, unless it would be kept longer."""
    last = record.snapshots[-1] if record.snapshots else None
    if last is None or outlives(change.reason, last.reason) or not set(change.parts) <= set(last.parts):
        last = VolumeSnapshot(record.next_snapshot, change.reason, at_ms, change.parts)
        record = replace(record, snapshots=(*record.snapshots, last), next_snapshot=last.number + 1)
    names = {part.name for part in change.parts}
    saved = [
        replace(each, snapshot=last.number, saved_ms=at_ms, is_imported=False)
        for each in record.volumes
        if each.name in names
    ]
    return _with_volumes(record, saved), last.number


def without_snapshots(record: AppVolumes, numbers: Collection[int]) -> AppVolumes:
    """Remove snapshots. A volume whose content was saved in one of them gets the latest one before it, or none."""
    kept = tuple(each for each in record.snapshots if each.number not in numbers)
    volumes = []
    for volume in record.volumes:
        if volume.snapshot in numbers:
            earlier = (each.number for each in kept if each.number < volume.snapshot and each.part(volume.name))
            volumes.append(replace(volume, snapshot=max(earlier, default=0), saved_ms=0))
    return _with_volumes(replace(record, snapshots=kept), volumes)


def _read(payload: bytes) -> VolumesSnapshot:
    try:
        return VOLUMES.decode(payload, VolumesSnapshot) if payload else VolumesSnapshot()
    except ProtocolError as error:
        raise DamagedError("invalid snapshot of the volumes", why=str(error)) from error
