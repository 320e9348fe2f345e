"""Suspicion handling: suspect members, declare them dead, and refute suspicions about this node.

A suspected member can refute the suspicion until it times out. The timeout is long with a single accuser, and short
once three other nodes have confirmed it independently. A refutation is a new `Claim` (SWIM's alive message), which only
the suspected member can sign.

Source: SWIM (DSN'02) §4.2; Lifeguard (DSN'18) §III.B, §III.C.
"""

from __future__ import annotations

from math import inf

from gossip.awareness import Awareness
from gossip.dissemination import Dissemination, subject_of
from gossip.events import (
    LocalPause,
    MemberAlive,
    MemberAway,
    MemberDown,
    MemberLeft,
    MemberSuspected,
    Note,
    OwnClaimContested,
)
from gossip.members import Applied, Member, Members, MemberState
from gossip.messages import BOOT_SHIFT, Claim, Dead, Evidence, NodeStatus, Statement, StreamOutcome, Suspect
from gossip.outbox import Outbox
from gossip.presence import Presence
from gossip.profiles import CONFIRMATIONS, Profile
from gossip.suspicion import Suspicion, suspicion_bounds
from mesh.names import NodeId

PAUSE_EVENT_S_MIN = 2.0
"""The shortest pause of this node that is reported as an event. A shorter one only means that the node is busy."""

ISOLATED_S = 2.5
ISOLATED_S_MAX = 60.0
ISOLATION_MEMBERS_MIN = 5
"""The smallest mesh in which a node that hears from no member for `ISOLATED_S` assumes that it is isolated or stalled.

Such a node declares no member dead for up to `ISOLATED_S_MAX`, unless that member's kernel closed the connection. In a
smaller mesh, all other members may really have failed.
"""

_NO_EVIDENCE = Evidence(0, 0, 0, StreamOutcome.NOT_TRIED, link_closed=False)


class SuspicionHandler:
    """Applies alive, suspect and dead messages to the member list, and runs the suspicion timers.

    Args:
        awareness: The local health score. It worsens when this node is suspected, because it must have been slow.
        outbox: Receives events and history entries.
    """

    def __init__(
        self,
        profile: Profile,
        members: Members,
        presence: Presence,
        awareness: Awareness,
        dissemination: Dissemination,
        outbox: Outbox,
        *,
        now: float,
    ) -> None:
        self._profile = profile
        self._members = members
        self._presence = presence
        self._awareness = awareness
        self._dissemination = dissemination
        self._outbox = outbox
        self._suspicions: dict[NodeId, Suspicion] = {}
        self._earliest_deadline: float | None = inf  # the earliest suspicion deadline; None when it must be recomputed
        self._heard_at = now
        self._isolated_until = -inf  # until then, declare a member dead only if its link was closed

    def note_contact(self, now: float) -> None:
        """Record that some member was heard from, which shows that this node is not isolated.

        If it was isolated until now, extend the suspicion timeouts, because refutations may have been lost.
        """
        if self._isolated_until > -inf:
            self._isolated_until, self._earliest_deadline = -inf, None
            for suspicion in self._suspicions.values():
                suspicion.postpone(now - max(self._heard_at, suspicion.started))
        self._heard_at = now

    def apply(self, now: float, statement: Statement, *, wall_ms: int, broadcast: bool = True) -> Applied:
        """Apply an alive, suspect or dead message about any member, including this node.

        Args:
            broadcast: Rebroadcast the message if it is new. False for state that a starting node learns in bulk.
        """
        if subject_of(statement) == self._members.me:
            return self._apply_to_self(statement, wall_ms)
        return self._apply_to_peer(now, statement, broadcast=broadcast)

    def _apply_to_peer(self, now: float, statement: Statement, *, broadcast: bool = True) -> Applied:
        member = self._members.get(subject_of(statement))
        before = None if member is None else (member.state, member.incarnation)
        result = self._members.apply(now, statement)
        if member is None or before is None:
            return result
        if result is Applied.NEWER:
            if broadcast:
                self._dissemination.push(statement)
            self._changed(now, member, statement, before)
        elif result is Applied.CONFIRMS and isinstance(statement, Suspect):
            self._on_confirmation(member, statement)
        return result

    def suspect(self, now: float, member: Member, evidence: Evidence) -> None:
        """Suspect a member after a failed local probe, or confirm the existing suspicion."""
        assert member.claim is not None, "only a member with an alive message is probed"
        self._apply_to_peer(now, Suspect(member.claim, self._members.me, evidence))

    def may_suspect(self, now: float, since: float) -> bool:
        """Return whether a failed probe that began at `since` justifies suspecting its target.

        A node that asked several members for indirect probes and heard from none is probably isolated or stalled. Its
        suspicions would only force live members to refute them (see `ISOLATION_MEMBERS_MIN`).
        """
        is_isolated = self._heard_at < since and len(self._members) >= ISOLATION_MEMBERS_MIN
        return not is_isolated or now - self._heard_at > ISOLATED_S_MAX

    def expire_suspicions(self, now: float) -> None:
        """Declare dead the members whose suspicion has timed out."""
        if now - self._heard_at > ISOLATED_S and len(self._members) >= ISOLATION_MEMBERS_MIN:
            self._isolated_until, self._earliest_deadline = self._heard_at + ISOLATED_S_MAX, None
        if self.next_deadline() > now:
            return
        for node_id in [node_id for node_id, suspicion in self._suspicions.items() if self._due_at(suspicion) <= now]:
            member = self._members.get(node_id)
            assert member is not None and member.claim is not None, "a suspicion without a claim"
            self._apply_to_peer(now, Dead(member.claim, self._members.me))

    def _due_at(self, suspicion: Suspicion) -> float:
        deadline = suspicion.deadline()
        return deadline if suspicion.evidence.link_closed else max(deadline, self._isolated_until)

    def mark_never_seen(self, now: float, member: Member) -> None:
        """Mark a member that was never heard from as down, on this node only.

        No Dead message can be broadcast, because it would have to embed an alive message signed by that member.
        """
        self._members.set_state(now, member, MemberState.DOWN)
        self._outbox.events.append(MemberDown(member.node_id, 0, self._members.me))
        self._outbox.notes.append(Note(member.node_id, "never-heard", self._members.me))

    def forget(self, node_id: NodeId) -> None:
        """Drop the suspicion of a removed member."""
        self._clear(node_id)

    def _clear(self, node_id: NodeId) -> Suspicion | None:
        """End the suspicion of a member, if there is one."""
        if (suspicion := self._suspicions.pop(node_id, None)) is not None:
            self._earliest_deadline = None
        return suspicion

    def postpone(self, by_s: float) -> None:
        """Extend all suspicions after this node was paused for `by_s`, because refutations may still be unread."""
        if by_s >= PAUSE_EVENT_S_MIN:
            self._outbox.events.append(LocalPause(by_s))
            detail = f"this node was paused for {by_s:.0f} s"
            self._outbox.notes.append(Note(self._members.me, "stood-still", None, detail))
        self._earliest_deadline = None
        for suspicion in self._suspicions.values():
            suspicion.postpone(by_s)

    def next_deadline(self) -> float:
        if self._earliest_deadline is None:
            self._earliest_deadline = min(map(self._due_at, self._suspicions.values()), default=inf)
        return self._earliest_deadline

    def _changed(self, now: float, member: Member, statement: Statement, before: tuple[MemberState, int]) -> None:
        match statement:
            case Claim():
                self._clear(member.node_id)
                self._on_alive(member, statement, before)
            case Suspect():
                self._on_suspect(now, member, statement)
            case _:
                self._on_dead(member, statement)

    def _on_alive(self, member: Member, claim: Claim, before: tuple[MemberState, int]) -> None:
        body = claim.body
        node_id = member.node_id
        match body.status:
            case NodeStatus.AWAY:
                self._outbox.events.append(MemberAway(node_id, body.incarnation, member.away_until))
                self._outbox.notes.append(Note(node_id, "away"))
            case NodeStatus.LEFT:
                self._outbox.events.append(MemberLeft(node_id, body.incarnation))
                self._outbox.notes.append(Note(node_id, "left"))
            case _:
                restarted = before[1] >> BOOT_SHIFT != body.incarnation >> BOOT_SHIFT
                if before[0] is not MemberState.ALIVE or restarted:
                    self._outbox.events.append(MemberAlive(node_id, body.incarnation))
                    self._outbox.notes.append(Note(node_id, "alive", probes=_alive_reason(before[0], restarted)))

    def _on_suspect(self, now: float, member: Member, suspect: Suspect) -> None:
        shortest_s, longest_s = suspicion_bounds(
            len(self._members),
            self._profile.suspicion_factor,
            self._profile.suspicion_max_factor,
            self._profile.probe_interval_s,
        )
        self._earliest_deadline = None
        self._suspicions[member.node_id] = Suspicion(
            member.incarnation,
            suspect.accuser,
            suspect.evidence,
            started=now,
            # Neither the accused nor its first accuser can confirm.
            expected=min(CONFIRMATIONS, self._members.live() - 2),
            shortest_s=shortest_s,
            longest_s=longest_s,
        )
        self._outbox.events.append(MemberSuspected(member.node_id, member.incarnation, suspect.accuser))
        self._outbox.notes.append(Note(member.node_id, "suspected", suspect.accuser, str(suspect.evidence)))

    def _on_confirmation(self, member: Member, suspect: Suspect) -> None:
        suspicion = self._suspicions.get(member.node_id)
        if suspect.accuser == member.node_id:
            return  # a member cannot confirm a suspicion of itself
        if suspicion is not None and suspicion.confirm(suspect.accuser):
            self._earliest_deadline = None
            self._dissemination.confirm(suspect)
            self._outbox.notes.append(Note(member.node_id, "confirmed", suspect.accuser, str(suspect.evidence)))

    def _on_dead(self, member: Member, dead: Dead) -> None:
        suspicion = self._clear(member.node_id)
        accuser = dead.accuser if suspicion is None else suspicion.accuser
        evidence = _NO_EVIDENCE if suspicion is None else suspicion.evidence
        confirmers = () if suspicion is None else suspicion.confirmers
        probes = "reported by other nodes" if suspicion is None else str(evidence)
        self._outbox.events.append(MemberDown(member.node_id, member.incarnation, accuser))
        self._outbox.notes.append(Note(member.node_id, "down", accuser, probes, confirmers))

    def _apply_to_self(self, statement: Statement, wall_ms: int) -> Applied:
        """Handle a message about this node's own liveness, and refute it if necessary.

        A claim is a signed alive message; an accusation is a Suspect or Dead message that embeds a claim.

        1. An accusation of an old claim: the accuser has not seen the newer one. Rebroadcast it.
        2. An echo of the current claim, or this node is leaving: ignore it.
        3. An accusation of the current claim: this node was slow or partitioned. Refute it.
        4. A different claim with this node's signature and at least the current incarnation: it is from a clone, or
           from a run before a disk wipe (perhaps with the same boot counter and another address). Supersede it.
        5. Such a claim without a valid signature, or an accusation of it: a forgery, which all nodes reject.
        """
        claim = statement if isinstance(statement, Claim) else statement.claim
        incarnation, mine = claim.body.incarnation, self._presence.incarnation
        if incarnation < mine:
            if not isinstance(statement, Claim):
                self._dissemination.push(self._presence.claim)
            return Applied.STALE
        is_current = claim == self._presence.claim
        if (is_current and isinstance(statement, Claim)) or self._presence.status is NodeStatus.LEFT:
            return Applied.STALE
        if not is_current:
            if not self._members.signed_by_me(claim):
                self._members.refused += 1
                return Applied.REFUSED
            self._outbox.events.append(OwnClaimContested(incarnation))
        if not isinstance(statement, Claim):
            self._awareness.apply_delta(1)
            detail = (
                str(statement.evidence)
                if isinstance(statement, Suspect)
                else "reported this node as down; this node refuted it"
            )
            self._outbox.notes.append(Note(self._members.me, "accused", statement.accuser, detail))
        self._dissemination.push(self._presence.refute(incarnation, wall_ms=wall_ms))
        return Applied.NEWER


def _alive_reason(state: MemberState, restarted: bool) -> str:
    if state is MemberState.UNKNOWN:
        return "seen for the first time"
    return "restarted" if restarted else f"reported itself alive (was {state.value})"
