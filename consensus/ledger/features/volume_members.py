"""Applies the entries about the members of an app's replicated volumes, and lists the stores that they leave behind.

`replica_rules` decides which steps are safe. `volumes` draws the consequences of a new primary for the volumes.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable
from dataclasses import replace

from consensus.ledger.features import replica_rules as rules
from consensus.ledger.features.replica_sets import Keep, Member, Retired, Step
from consensus.ledger.features.volume_records import (
    ID,
    AllowStranding,
    AppVolumes,
    ChangeMembers,
    ConfirmBarrier,
    DiscardStores,
    ForcePrimary,
    MembersEntry,
    Replication,
    RestartPrimary,
    RetiredStore,
    SetOwners,
    TidiedStores,
)
from consensus.ledger.ledger_entries import Refused
from consensus.ledger.ledger_facts import Context, Facts, conflict, missing, usage
from mesh.names import NodeId

RETIRED_MAX = 4096

NOT_ALL = "some of its volumes are not replicated"


class StoreMembers:
    """Changes a `Replication`, and owns the retired stores of all apps."""

    def __init__(self, facts: Callable[[], Facts]) -> None:
        self._facts = facts
        self.retired: tuple[RetiredStore, ...] = ()

    def apply(self, record: AppVolumes, entry: MembersEntry, context: Context) -> Replication | Refused:
        """Return an app's members after an entry, which the caller must then record."""
        group, what = record.replication, _what(record)
        if group is None:
            return conflict(what, "its volumes are not replicated")
        if isinstance(entry, ChangeMembers | ForcePrimary | AllowStranding):
            if (entry.replication, entry.revision) != (group.id, group.revision):
                return conflict(what, "they changed meanwhile")
        elif (entry.member, context.proposer) != (group.primary.id, group.primary.node):
            return conflict(what, "its primary changed meanwhile")
        match entry:
            case ChangeMembers():
                return self._step(record, group, entry, context)
            case ForcePrimary():
                return self._force(record, group, entry.member, context)
            case ConfirmBarrier():
                return self._confirm(record, group, entry, context)
            case RestartPrimary():
                if group.is_held or entry.epoch != group.epoch:
                    return conflict(what, "its primary is being replaced, or its epoch changed meanwhile")
                return replace(group, epoch=group.epoch + 1, revision=group.revision + 1)
            case SetOwners():
                return replace(group, has_owners=entry.has_owners, revision=group.revision + 1)
            case AllowStranding():
                if group.is_held:
                    return conflict(what, "its primary is being replaced")
                return replace(group, may_strand=entry.is_allowed, revision=group.revision + 1)

    def _step(
        self, record: AppVolumes, group: Replication, entry: ChangeMembers, context: Context
    ) -> Replication | Refused:
        change, step = entry.change, entry.change.step
        if step is Step.COPY and (refusal := self._refuse_new(record, group, change.member)):
            return refusal
        if step in (Step.HAND_OVER, Step.CUT_OFF, Step.PROMOTE) and not record.allows_promotion:
            return conflict(_what(record), NOT_ALL)
        after = rules.after_step(group, change, context.index)
        if after is None:
            return conflict(_what(record), f"the step {step.value} is not safe in their current state")
        retired = rules.retired_by_step(group, after, change, context.time_ms)
        self.retire(record.app, group.id, self._keep_unchecked(retired, group.members))
        return rules.as_revision(group, after, change.reason, context.time_ms)

    def _keep_unchecked(self, retired: Iterable[Retired], members: Iterable[Member]) -> list[Retired]:
        return rules.keep_unchecked(retired, members, self._facts().founded.recovered_index)

    def _refuse_new(self, record: AppVolumes, group: Replication, member: Member) -> Refused | None:
        if not re.fullmatch(ID, member.id) or member.id in (each.id for each in group.members):
            return usage(_what(record), "the new member's id is invalid")
        if self.is_retired(record.app, member.id):
            return usage(_what(record), "the new member's id was used before")
        node = self._facts().active(member.node)
        return None if node is not None and node.trusted else conflict(_what(record), "that node is not trusted")

    def _confirm(
        self, record: AppVolumes, group: Replication, entry: ConfirmBarrier, context: Context
    ) -> Replication | Refused:
        if why := rules.why_not_confirmed(group, (entry.member, context.proposer), entry.epoch):
            return conflict(f"cannot confirm the primary of {record.app}", why)
        if group.in_sync:
            return group
        self._replace(record.app, group.id, rules.after_barrier(self._of(record.app, group.id), group))
        return replace(group, in_sync=True, revision=group.revision + 1)

    def _force(self, record: AppVolumes, group: Replication, member: Member, context: Context) -> Replication | Refused:
        retired = self._of(record.app, group.id)
        if not rules.is_recoverable(member, group.members, retired) or self._facts().active(member.node) is None:
            return missing(f"that store of {record.app} does not exist")
        after = rules.retired_after_recovery(retired, group, member.id, context.time_ms)
        self._replace(record.app, group.id, self._keep_unchecked(after, set(group.members) - set(group.copies)))
        return rules.after_recovery(group, replace(member, index=context.index), context.time_ms)

    def end(self, app: str, group: Replication, now_ms: int, *, keeps_all: bool, keeps_primary: bool) -> None:
        """Retire all members, because no volume is in their stores any more. Stores that await a user stay."""
        retired = self._of(app, group.id)
        if keeps_all:
            self._replace(app, group.id, rules.retired_after_recovery(retired, group, "", now_ms))
            return
        after = [each if each.keep is Keep.ALWAYS else replace(each, keep=Keep.NO) for each in retired]
        for each in group.members:
            if keeps_primary and each == group.primary:
                after.append(
                    Retired(each.id, each.node, Keep.ALWAYS, now_ms, reason="it has folders that were set aside")
                )
            else:
                after.append(Retired(each.id, each.node, Keep.NO, now_ms))
        self._replace(app, group.id, self._keep_unchecked(after, group.members[1:]))

    def discard(self, entry: DiscardStores) -> None:
        for group_id in sorted({each.replication for each in self.retired if each.app == entry.app}):
            self._replace(entry.app, group_id, rules.after_discard(self._of(entry.app, group_id), entry.ids))

    def tidy(self, entry: TidiedStores, known: set[tuple[str, str]], context: Context) -> None:
        """Forget the stores that the proposer has deleted, and keep those that are not among its `known` ones."""
        me = context.proposer
        deleted = {(entry.app, store, me) for store in entry.deleted}
        self.retired = tuple(each for each in self.retired if (each.app, each.copy.id, each.copy.node) not in deleted)
        found = sorted({each for each in entry.found if (entry.app, each) not in known and re.fullmatch(ID, each)})
        reason = "the cluster state does not know it"
        self.retire(entry.app, "", (Retired(each, me, Keep.ALWAYS, context.time_ms, reason=reason) for each in found))

    def forget(self, node: NodeId) -> None:
        self.retired = tuple(each for each in self.retired if each.copy.node != node)

    def is_retired(self, app: str, member_id: str) -> bool:
        return any((each.app, each.copy.id) == (app, member_id) for each in self.retired)

    def retire(self, app: str, group_id: str, copies: Iterable[Retired]) -> None:
        """Add stores. One that the limit pushes out is not lost: its node reports it again, as a kept one."""
        new = (RetiredStore(app, group_id, each) for each in copies if self._facts().active(each.node) is not None)
        self.retired = (*self.retired, *new)[-RETIRED_MAX:]

    def _of(self, app: str, group_id: str) -> list[Retired]:
        return [each.copy for each in self.retired if (each.app, each.replication) == (app, group_id)]

    def _replace(self, app: str, group_id: str, copies: Iterable[Retired]) -> None:
        self.retired = tuple(each for each in self.retired if (each.app, each.replication) != (app, group_id))
        self.retire(app, group_id, copies)


def _what(record: AppVolumes) -> str:
    return f"cannot change the members that replicate {record.app}"
