"""Turns applied Raft entries into events, so every node lists the same ones, whichever node proposed them or led."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from math import inf

from consensus.fsm.parts import Part
from consensus.ledger.apply_table import APPLY
from consensus.ledger.ledger_entries import (
    Admit,
    Assign,
    ChangeMember,
    Entry,
    ForPart,
    MarkBack,
    MarkOut,
    OpenEpoch,
    PutRelease,
    RemoveApp,
    Result,
    ScaleApp,
    SetApp,
    Unassign,
)
from consensus.ledger.ledger_facts import Context, Facts
from consensus.ledger.ledger_state import LedgerState, is_done
from consensus.ledger.records import App, ReleaseState
from daemon.cluster.level_check import LevelCheckedState
from daemon.monitoring.events.volume_events import set_aside_events, volume_event
from mesh.names import NodeId


class LedgerEvents:
    """Reports applied Raft entries, such as a join or a deploy, to the event log that `freecloud events` shows.

    Args:
        note: Records an event, as (kind, text).
        started_ms: The wall clock when the daemon started.
    """

    def __init__(self, note: Callable[[str, str], None], started_ms: float = inf) -> None:
        self._note = note
        self._started_ms = started_ms
        self._has_begun = False
        self._told = (0, 0)  # term and index; a copy that is made anew applies them again

    def new_state(self, parts: Iterable[Part]) -> LedgerState:
        """For `Ledger`."""
        return _EventEmittingState(parts, self._tell)

    def begin(self) -> None:
        """Tell from now on: what was agreed on before this start is no news."""
        self._has_begun = True

    def _tell(self, context: Context, kind: str, text: str) -> None:
        # A node that leads records missed cron slots and lost runs before it has finished starting.
        is_new = self._has_begun or (kind.startswith("run.") and context.time_ms >= self._started_ms)
        if is_new and (context.term, context.index) > self._told:
            self._told = (context.term, context.index)
            self._note(kind, text)


TOLD = frozenset(
    {Admit, ChangeMember, MarkOut, MarkBack, OpenEpoch, PutRelease, SetApp, ScaleApp, RemoveApp, Assign, Unassign}
)


class _EventEmittingState(LevelCheckedState):
    def __init__(self, parts: Iterable[Part], tell: Callable[[Context, str, str], None]) -> None:
        super().__init__(parts=parts)
        self._tell = tell
        self.runs.on_event = self.vault.on_event = self.sleep.on_event = self.hosted_part.on_event = tell
        self.autoscale.on_event = tell
        self._apply.update(dict.fromkeys(TOLD, self._apply_and_tell))

    def run(self, entry: Entry, context: Context) -> Result:
        if type(entry) is not ForPart or entry.part != self.volumes.name:
            return super().run(entry, context)
        before, leftovers = dict(self.volumes.apps), self.volumes.leftovers
        result = super().run(entry, context)
        if event := volume_event(before, self.volumes, self._name):
            self._tell(context, *event)
        for event in set_aside_events(leftovers, self.volumes, self._name):
            self._tell(context, *event)
        return result

    def _apply_and_tell(self, facts: Facts, entry: Entry, context: Context) -> Result:
        event = self._event(entry, context)  # before: afterwards nobody knows where a replica ran
        result = APPLY[type(entry)](facts, entry, context)
        if event is not None and is_done(result):
            self._tell(context, *event)
        return result

    def _event(self, entry: Entry, context: Context) -> tuple[str, str] | None:
        match entry:
            case Admit(token_id=token_id, member=member):
                if (invite := self.invites.get(token_id)) and invite.replaces and member.node_id not in self.members:
                    name = self._name(NodeId(invite.replaces))
                    return "node.joined", f"a new machine joined as {name} with invite {token_id}"
                return "node.joined", f"{member.name} joined with invite {token_id}"
            case ChangeMember(node_id=node_id, may_vote=bool(may_vote)):
                return "node.role", f"{self._name(node_id)} is {'always-on' if may_vote else 'part-time'} now"
            case MarkOut(node_id=node_id, reason=reason):
                return "node.out", f"{self._name(node_id)} is out of service and its apps move to other nodes: {reason}"
            case MarkBack(node_id=node_id):
                return "node.back", f"{self._name(node_id)} is back in service"
            case OpenEpoch(epoch=epoch, reason=reason):
                return "mesh.recovered", f"the mesh was recovered (epoch {epoch}): {reason}"
            case PutRelease(release=release):
                return "app.deployed", f"{release.app} release {release.number}"
            case SetApp(app=app):
                return _verdict(self.apps.get(app.name), app)
            case ScaleApp(app=name, replicas=replicas):
                return "app.scaled", f"scaled {name} to {replicas} replica{'s' * (replicas != 1)}"
            case RemoveApp(name=name):
                return "app.removed", name
            case Assign(app=name, number=number, node=node, release=release, reason=reason):
                return "replica.placed", f"{name}-{number} (release {release}) on {self._name(node)}: {reason}"
            case Unassign(replica_id=replica_id, reason=reason):
                known = self.assignments.get(replica_id)
                return "replica.ended", f"{replica_id} on {self._name(known.node) if known else '-'}: {reason}"
        return None

    def _name(self, node_id: NodeId) -> str:
        member = self.members.get(node_id)
        return member.name if member is not None else node_id


def _verdict(before: App | None, app: App) -> tuple[str, str] | None:
    """What became of a release; None for what changes nothing that a person asked for."""
    if app.state is ReleaseState.STABLE:
        return "app.stable", f"{app.name} release {app.current}"
    if app.state is ReleaseState.FAILED:
        return "app.failed", f"{app.name}: {app.reason}"
    if before is not None and before.current != app.current:
        return "app.rolled-back", f"rolled back {app.name} to release {app.current}"
    return None
