"""Compares the desired and actual state of all apps, and returns the Raft entries that reconcile them, with reasons.

`reconcile` is pure: the same snapshot gives the same plan on the leader, for `--plan` and in tests. It takes small
steps, and every entry is valid on its own. A plan that is interrupted, or rejected because the state has changed,
therefore needs no cleanup.

It never moves a replica just because gossip reports a node as down; the node must be marked out through Raft. It never
starts an exclusive replica while another may be running, and never removes a healthy replica that is still needed.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from math import inf

from consensus.ledger.features.volume_records import AppVolumes
from consensus.ledger.ledger_entries import Assign, Entry, Unassign
from consensus.ledger.records import App, Assignment, ReleaseState
from mesh.errors import FreecloudError
from mesh.names import NodeId
from scheduler.manifest.folder_spec import any_writable
from scheduler.manifest.manifest import Manifest, decode_manifest
from scheduler.planning import handover, in_place, replica_data, sharing, volumes
from scheduler.planning.eviction import RETRY_S, Evictor
from scheduler.planning.filters import STAYING, PlacementRequest, refusal
from scheduler.planning.findings import amendment
from scheduler.planning.model import (
    EXCLUSIVE_WAIT_S,
    ClusterView,
    Condition,
    Plan,
    Reason,
    Replica,
    condition_of,
    is_of_another_memory,
)
from scheduler.planning.one_offs import RunPlanner, is_held
from scheduler.planning.placement import ClusterAllocation, Placed
from scheduler.planning.rollout import (
    Removal,
    Step,
    deadline,
    early_failure,
    is_good,
    next_step,
    start_failure,
    verdict,
    wanted,
)
from scheduler.planning.spread import Move, move_in_progress
from scheduler.planning.timers import TROUBLE_RESTARTS

ENTRIES_MAX = 64
"""Entries of one plan: a batch of the log. What is left comes with the next look, on a newer view."""

DETAILS_MAX = 3


def reconcile(view: ClusterView) -> Plan:
    """What to propose on this view, in this order."""
    draft = _Draft(view)
    manifests = _manifests(view, draft)
    draft.landscape = ClusterAllocation(view, {key: manifest.resources for key, manifest in manifests.items()})
    evictor = draft.evictor = Evictor(view, draft.landscape)
    evictor.evict_leftovers()
    by_app: dict[str, list[Assignment]] = {}
    for _, assignment in sorted(view.assignments.items()):
        by_app.setdefault(assignment.app, []).append(assignment)
    for name, assignments in by_app.items():
        if name not in view.apps:
            for assignment in assignments:
                draft.unassign(assignment, "the app was removed")
    runs = RunPlanner(view, draft.landscape, evictor, manifests).plan()
    draft.include(runs)
    draft.include(volumes.VolumePlanner(view, draft.landscape).plan())
    for name, app in sorted(view.apps.items(), key=lambda item: (evictor.is_failed(item[0]), item[0])):
        manifest, assignments = manifests.get((name, app.current)), by_app.get(name, [])
        if manifest is None or len(draft.entries) >= ENTRIES_MAX:
            continue
        if evictor.evicted and any(each in evictor.evicted for each in assignments):
            continue  # the next plan sees the app without them
        if view.is_stopped(name):
            for assignment in assignments:
                draft.unassign(assignment, "the app was stopped")
            continue
        if not is_held(view, app, manifest):
            _AppPlan(draft, app, manifest, assignments).make()
            continue
        # Until the release command has succeeded, the release that ran before the deploy is kept running.
        before = max((assignment.release for assignment in assignments), default=app.previous_stable)
        if before != app.current and (name, before) in manifests:
            _AppPlan(draft, replace(app, current=before), manifests[name, before], assignments).move_replicas()
    draft.prepend_evictions()
    if len(draft.entries) >= ENTRIES_MAX:
        draft.look_again_in(0)
    return Plan(tuple(draft.entries[:ENTRIES_MAX]), tuple(draft.reasons), draft.next_check_s)


@dataclass(slots=True)
class _Draft:
    """Accumulates the Raft entries that one scheduling pass will propose, and the reasons shown to the user."""

    view: ClusterView
    landscape: ClusterAllocation = field(init=False)
    evictor: Evictor = field(init=False)
    entries: list[Entry] = field(default_factory=list)
    reasons: list[Reason] = field(default_factory=list)
    next_check_s: float = inf

    def include(self, plan: Plan) -> None:
        self.entries += plan.entries
        self.reasons += plan.reasons
        self.look_again_in(plan.next_check_s)

    def unassign(self, assignment: Assignment, reason: str) -> None:
        self.entries.append(Unassign(assignment.replica_id, assignment.index, reason))
        where = self.view.name_of(assignment.node)
        self.reasons.append(Reason(assignment.app, f"stop {assignment.replica_id} on {where}: {reason}"))

    def prepend_evictions(self) -> None:
        """Put the evictions before the placements that need their room."""
        later, self.entries = self.entries, []
        for assignment, reason in self.evictor.evicted.items():
            self.unassign(assignment, reason)
        self.entries += later

    def note(self, app: str, text: str) -> None:
        self.reasons.append(Reason(app, text))

    def look_again_in(self, seconds: float) -> None:
        self.next_check_s = min(self.next_check_s, max(seconds, 0))


def _manifests(view: ClusterView, draft: _Draft) -> Mapping[tuple[str, int], Manifest]:
    found = {}
    for key, release in view.releases.items():
        try:
            found[key] = decode_manifest(release.manifest)
        except FreecloudError as error:  # a release of a newer program: left alone, and said
            draft.note(key[0], f"this node cannot read release {key[1]}: {error.what}")
    return found


class _AppPlan:
    """Plans the changes for one app, and adds them to the plan under construction."""

    def __init__(self, draft: _Draft, app: App, manifest: Manifest, assignments: list[Assignment]) -> None:
        self._draft = draft
        self._view = draft.view
        self._landscape = draft.landscape
        self._app = app
        self._manifest = manifest
        seen = self._view.seen
        troubled = (node for name, number, node in seen.trouble if (name, number) == (app.name, app.current))
        release = self._view.releases[app.name, app.current]
        is_return = app.state is ReleaseState.FAILED and app.current == app.previous_stable
        self._wish = PlacementRequest(
            app.name, app.current, release.bundle, manifest, frozenset(troubled), is_return=is_return
        )
        self._volumes = self._view.volumes.get(manifest.volume_app)
        self._stops_first = handover.stops_first(app, manifest)
        self._abandoned: NodeId | None = None
        if self._volumes is None and not manifest.node:
            self._abandoned = self._avoid_first_failure([each for each in assignments if each.release == app.current])
        else:  # no other node can be tried, so a release that cannot start fails at once
            self._wish = replace(self._wish, troubled=frozenset())
        self._full_nodes = self._full_nodes_to_leave(assignments)
        self._replicas = [self._judged(assignment) for assignment in assignments]
        self._entries_before = len(draft.entries)
        self._placed = 0
        self._why_not = ""

    def make(self) -> None:
        self.move_replicas()
        if self._manifest.listening.is_followed:
            self._store_findings()
        self._say_verdict()

    def _store_findings(self) -> None:
        """Amend the release before it is declared stable, so that the deploy can report the findings."""
        live = [each for each in self._replicas if each.current and each.condition is Condition.HEALTHY]
        release = self._view.releases[self._app.name, self._app.current]
        if entry := amendment(release, self._manifest, [self._view.report(each.assignment) for each in live]):
            self._draft.entries.append(entry)

    def move_replicas(self) -> None:
        if any_writable(self._manifest.folders) and (due := in_place.writers_to_stop(self._view, self._replicas)):
            for replica in due:
                self._draft.unassign(replica.assignment, f"release {self._app.current} takes over its folders")
            return
        if self._volumes is not None:
            self._follow_volumes(self._volumes)
            return
        if self._stops_first and (due := handover.due_to_stop(self._view, self._replicas)):
            for replica in due:
                self._draft.unassign(replica.assignment, replica.leaving or "its successor is built, and waits for it")
            return
        if due := in_place.due_to_stop(self._view, self._replicas):
            for replica in due:
                reason = replica.leaving if replica.current else f"replaced in place by release {self._app.current}"
                self._draft.unassign(replica.assignment, reason)
            return
        if (old := replica_data.next_in_place(self._view, self._replicas)) is not None:
            self._assign(Placed(old.node, f"it restarts on the files of {old.replica_id}"), replaces=old.replica_id)
            return
        good = [replica for replica in self._replicas if is_good(replica)]
        self._landscape.set_staying(self._app.name, [replica.assignment for replica in good])
        step = next_step(self._app, self._manifest, self._replicas, self._landscape.zones)
        move = move_in_progress(self._app, self._manifest, [replica.assignment for replica in self._replicas])
        if move is not None and len(good) == len(self._replicas):
            step = self._during_move(step, move)
        removed = self._remove(step)
        waits = self._exclusive_waits()
        if not self._is_paused() and not waits:
            self._place_missing(step, removed)
        if not waits:
            self._give_up_gone(step)

    def _follow_volumes(self, record: AppVolumes) -> None:
        """Keep one replica on the node of the app's volumes, and one on the node that they are moving to."""
        view, is_wanted = self._view, bool(wanted(self._app, self._manifest))
        for replica in self._replicas:
            reason = volumes.removal_reason(view, record, replica, self._replicas) if is_wanted else "scaled to zero"
            if reason:
                self._draft.unassign(replica.assignment, reason)
        if view.is_gone(record.node):
            self._why_not = f"{view.name_of(record.node)} has the app's volumes, and is down"
            self._draft.note(self._app.name, f"wait, because {self._why_not}")
        if not is_wanted or self._is_paused():
            return
        is_here = any(replica.assignment.node == record.node for replica in self._replicas)
        if record.replication is not None and not is_here and self._exclusive_waits():
            return  # a promotion ends the old replica's writes, but it may run until its lease has ended
        for node in volumes.homes_of(record):
            if view.is_gone(node) or volumes.current_on(view, node, self._replicas) is not None:
                continue
            answer = self._draft.evictor.place_on(node, self._wish)
            if isinstance(answer, Placed):
                self._assign(answer, volumes.predecessor_without_volumes(view, self._manifest, self._replicas))
            else:
                self._why_not = str(answer)
                self._draft.note(self._app.name, f"cannot place the replica: {answer}")

    def _is_paused(self) -> bool:
        """Return whether a failed app must wait for new replicas, and explain how it is retried."""
        name = self._app.name
        if not self._draft.evictor.is_failed(name) or not wanted(self._app, self._manifest):
            return False
        self._draft.note(
            name,
            f"{name} has never run, so it is retried every {RETRY_S / 60:g} minutes and yields its room to other apps; "
            f"`freecloud apps restart {name}` retries now",
        )
        if (pause := self._view.seen.pauses.get(name)) is not None:
            self._draft.look_again_in(pause.until - self._view.now)
        return pause is not None

    def _during_move(self, step: Step, move: Move) -> Step:
        """Keep the additional replica of a move for the rebalancer, unless another replica has stopped serving."""
        others = (replica for replica in self._replicas if replica.assignment != move.new)
        sick = next((replica for replica in others if replica.condition is not Condition.HEALTHY), None)
        if sick is not None:
            reason = (
                f"the move of {move.old.replica_id} ended early because {sick.assignment.replica_id} is not healthy"
            )
            return replace(step, remove=tuple(replace(removal, reason=reason) for removal in step.remove))
        where = self._view.name_of(move.old.node)
        text = f"stop {move.old.replica_id} on {where} once its replacement {move.new.replica_id} has proved healthy"
        self._draft.note(self._app.name, text)
        return replace(step, remove=())

    def _avoid_first_failure(self, current: list[Assignment]) -> NodeId | None:
        """Place no more replicas on the first node where the release could not start, if another can take them.

        Returns:
            That node, if its failed replicas should move now. They wait while replicas that were already starting
            elsewhere show whether the release can start at all. The assignments alone decide this, so that a new
            leader continues a move.
        """
        first = self._view.seen.first_failures.get(self._app.name)
        if first is None or first.assignment.release != self._app.current:
            return None
        wish = replace(self._wish, troubled=self._wish.troubled | {first.assignment.node})
        live = [each for each in current if not self._view.is_gone(each.node)]
        is_moving = len(live) > wanted(self._app, self._manifest)  # its replacement may have taken the last room
        if not is_moving and not self._draft.evictor.can_place(wish):
            return None
        self._wish = wish
        is_alone = all(each.node == first.assignment.node for each in live)
        can_start = any(condition_of(self._view, each) is Condition.HEALTHY for each in live)
        return first.assignment.node if is_alone or is_moving or can_start else None

    def _full_nodes_to_leave(self, assignments: list[Assignment]) -> set[NodeId]:
        """Return the app's trusted nodes whose disks are full, if their replicas can move.

        Such a node fails the SQL and S3 requests of its replicas, which may still pass their health checks. It may not
        learn that a replica has ended, so an exclusive app stays.
        """
        if self._volumes is not None or self._manifest.exclusive or any_writable(self._manifest.folders):
            return set()
        live = [each for each in assignments if not self._view.is_gone(each.node)]
        rooms = filter(None, (self._landscape.room(each.node) for each in live))
        full = {room.member.node_id for room in rooms if room.has_full_disk}
        is_moving = len(live) > wanted(self._app, self._manifest)  # its replacement may have taken the last room
        return full if full and (is_moving or self._draft.evictor.can_place(self._wish)) else set()

    def _judged(self, assignment: Assignment) -> Replica:
        current = assignment.release == self._app.current
        condition = condition_of(self._view, assignment)
        is_on_part_time = condition is not Condition.GONE and self._view.members[assignment.node].is_part_time
        return Replica(assignment, condition, current, self._leaving(assignment, condition), is_on_part_time)

    def _leaving(self, assignment: Assignment, condition: Condition) -> str:
        room = self._landscape.room(assignment.node)
        if room is None or condition is Condition.GONE:
            return ""
        if self._manifest.exclusive and is_of_another_memory(assignment, self._view.memories):
            return f"{room.member.name} lost its Raft state, so a clone of it may still be running this replica"
        reason = refusal(room, self._wish, STAYING)
        if reason is not None:
            return f"{room.member.name} {reason}"
        is_restarted = replica_data.is_restarted(self._view, assignment)
        if is_restarted and not replica_data.awaits_its_turn(self._view, assignment):
            return "the app was restarted"
        if assignment.node in self._full_nodes:
            return f"the disk of {room.member.name} is full"
        if assignment.node == self._abandoned and start_failure(self._view, assignment):
            return f"it cannot start on {room.member.name}"
        # By its restarts, not by how it is at this moment: one that comes up and crashes again would else be taken
        # for good and for bad in turns, and its replacement with it.
        report = self._view.report(assignment)
        keeps_failing = report is not None and (condition is Condition.FAILED or report.restarts >= TROUBLE_RESTARTS)
        is_bound = self._app.state is ReleaseState.STABLE and replica_data.holds_data(self._view, assignment)
        if keeps_failing and assignment.node in self._wish.troubled and not is_bound:
            return f"it keeps failing on {room.member.name}"
        return ""

    def _remove(self, step: Step) -> int:
        """Take away what may go; of what would leave a gap, only what can be replaced."""
        removed = 0
        reserved: list[NodeId] = []
        for removal in step.remove:
            self._landscape_without(removal.replica)
            if removal.makes_room:
                node = self._room_for_successor(removal)
                if node is None:
                    self._landscape_without(removal.replica, sign=1)
                    continue
                self._landscape.put(node, self._wish)
                reserved.append(node)
            self._draft.unassign(removal.replica.assignment, removal.reason)
            removed += 1
        for node in reserved:
            self._landscape.put(node, self._wish, sign=-1)
        return removed

    def _landscape_without(self, replica: Replica, sign: int = -1) -> None:
        assignment = replica.assignment
        self._landscape.add(assignment.node, assignment.app, assignment.release, sign)
        room = self._landscape.room(assignment.node)
        if room is not None and is_good(replica):
            room.of_app[assignment.app] = room.of_app.get(assignment.app, 0) + sign

    def _room_for_successor(self, removal: Removal) -> NodeId | None:
        answer = self._draft.evictor.place(self._wish)
        if isinstance(answer, Placed):
            return answer.node
        self._why_not = str(answer)
        name = removal.replica.assignment.replica_id
        self._draft.note(self._app.name, f"keeping {name} because no node can run its replacement: {answer}")
        return None

    def _exclusive_waits(self) -> bool:
        """True while another replica of an exclusive app may still run somewhere."""
        if not self._manifest.exclusive:
            return False
        if any(replica.condition is not Condition.GONE for replica in self._replicas):
            return True
        seen, now = self._view.seen, self._view.now
        ends = [seen.led_since, seen.vacated.get(self._app.name, seen.led_since)]
        for replica in self._replicas:
            gone = seen.gone.get(replica.assignment.node)
            ends.append(now if gone is None else gone.at)
        left_s = max(ends) + EXCLUSIVE_WAIT_S - now
        if left_s <= 0:
            return False
        if wanted(self._app, self._manifest):
            self._draft.note(
                self._app.name,
                f"waiting {left_s:.0f} s: the app is exclusive and an earlier replica may still be running",
            )
        self._draft.look_again_in(left_s)
        return True

    def _place_missing(self, step: Step, removed: int) -> None:
        if not step.missing:
            return
        folders = replica_data.waiting_folders(self._view, self._app, self._replicas)
        for _ in range(min(step.missing, step.budget + removed)):
            if len(self._draft.entries) >= ENTRIES_MAX:
                return
            prefer = sharing.first_nodes(self._view, self._landscape, self._manifest) or set(+folders)
            answer = self._draft.evictor.place(self._wish, prefer)
            if not isinstance(answer, Placed):
                if not removed and not self._placed and self._replace_in_place():
                    return
                self._why_not = str(answer)
                self._draft.note(
                    self._app.name, f"cannot place {step.missing - self._placed} of the replicas: {answer}"
                )
                return
            if folders[answer.node] > 0:
                folders[answer.node] -= 1
                answer = Placed(answer.node, "it has the files of an earlier replica")
            replaces = handover.predecessor(self._view, self._app, self._replicas) if self._stops_first else ""
            self._assign(answer, replaces)

    def _replace_in_place(self) -> bool:
        """Give the next replica the room of an outdated one. Return whether that is possible."""
        if (old := in_place.choose(self._view, self._landscape, self._wish, self._replicas)) is None:
            return False
        why = f"it replaces {old.replica_id} in place, because no node has room for both"
        self._assign(Placed(old.node, why), replaces=old.replica_id)
        return True

    def _assign(self, answer: Placed, replaces: str = "") -> None:
        app, where = self._app, self._view.name_of(answer.node)
        has_lease = sharing.needs_lease(self._view, self._manifest)
        why = answer.why + ("; it has a lease, because the volumes that it mounts fail over" if has_lease else "")
        number = app.next_replica + self._placed
        self._draft.entries.append(Assign(app.name, app.current, answer.node, why, number, replaces, has_lease))
        self._draft.note(app.name, f"start release {app.current} on {where}: {answer.why}")
        self._landscape.put(answer.node, self._wish)
        self._placed += 1

    def _give_up_gone(self, step: Step) -> None:
        """Take the replicas of nodes that are out from them, unless they could not be replaced.

        One that nothing replaces keeps its place: it serves again the moment its node is back.
        """
        gone = [replica for replica in self._replicas if replica.condition is Condition.GONE]
        kept = step.missing - self._placed
        unassigned = []
        for replica in sorted(gone, key=lambda each: (not each.current, each.assignment.index)):
            member = self._view.members.get(replica.assignment.node)
            comes_back = replica.current and member is not None and replica.assignment.node in self._view.outs
            if comes_back and kept > 0:
                kept -= 1
                continue
            unassigned.append(replica)
        for replica in unassigned:
            out = self._view.outs.get(replica.assignment.node)
            reason = (
                f"its node is out of service ({out.reason})"
                if out is not None
                else "its node was removed from the mesh"
            )
            self._draft.unassign(replica.assignment, reason)
        self._unassign_first(len(unassigned))

    def _unassign_first(self, count: int) -> None:
        """Put the last `count` entries before this app's placements: should the plan end early, one replica is
        missing for a moment instead of one too many for as long as the node's return may take."""
        entries = self._draft.entries
        start = len(entries) - count - self._placed
        assigns, unassigns = entries[start : start + self._placed], entries[start + self._placed :]
        entries[start:] = unassigns + assigns

    def _say_verdict(self) -> None:
        app, view = self._app, self._view
        progress = view.seen.progress.get(app.name)
        said = verdict(
            app,
            self._manifest,
            self._replicas,
            progress=progress,
            can_return=app.previous_stable not in (0, app.current) and (app.name, app.previous_stable) in view.releases,
            now=view.now,
            why_not=self._details(),
            early=early_failure(view, self._wish, self._replicas),
        )
        if said is not None:
            if said.app.current != app.current:
                del self._draft.entries[self._entries_before :]  # whatever was to become of the failed release
            self._draft.entries.append(said)
            self._draft.note(app.name, _verdict_text(app, said.app))
        elif app.state is ReleaseState.ROLLING and progress is not None:
            self._draft.look_again_in(deadline(self._manifest, progress) - view.now)

    def _details(self) -> str:
        """What keeps the current release from being healthy, the telling first: how replicas failed that were moved
        since, for their successors have not failed yet; then how the present ones are, and why some have no place."""
        view, key = self._view, (self._app.name, self._app.current)
        troubles = [trouble for (app, release, _), trouble in view.seen.trouble.items() if (app, release) == key]
        found = [trouble.said for trouble in troubles if trouble.replica_id not in view.assignments]
        sick = (each for each in self._replicas if each.current and each.condition is not Condition.HEALTHY)
        found += [view.said_of(replica.assignment) for replica in sick]
        return "; ".join([*found[:DETAILS_MAX], *([self._why_not] if self._why_not else [])])


def _verdict_text(before: App, after: App) -> str:
    if after.current != before.current:
        return f"roll back to release {after.current}: {after.reason}"
    if after.state is ReleaseState.STABLE:
        return f"release {after.current} is running"
    return after.reason
