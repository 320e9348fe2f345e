"""Predicts the steps of a deploy, for `--plan`. No I/O.

The reconciler runs repeatedly on a copy of the cluster snapshot until nothing is left to do, assuming that every new
replica becomes healthy immediately. The result shows the entries that the leader would propose, in order. It cannot
predict whether the new release works.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import field, replace

from consensus.ledger.features.runs import PlaceRun, run_change
from consensus.ledger.ledger_entries import Assign, Entry, SetApp, Unassign
from consensus.ledger.records import App, Assignment, Release, ReleaseState
from gossip.record import NodeRecord, ReplicaHealth, ReplicaReport
from mesh.dataclass import dataclass
from mesh.names import NodeId
from scheduler.manifest.manifest import Manifest, decode_manifest, encode_manifest
from scheduler.manifest.masking import masked_text
from scheduler.planning.eviction import eviction_reason
from scheduler.planning.handover import stops_first
from scheduler.planning.model import ClusterView, NodeFacts
from scheduler.planning.reconcile import reconcile
from scheduler.planning.scaling import replicas_after, scale_notice, stopped_notice

ROUNDS_MAX = 200
"""A round moves as many replicas as the manifest allows at once, so this is enough for some hundred replicas."""

ZONE_UNKNOWN = "UTC, unless the deploy finds a TZ in the image or in new secrets"


@dataclass(frozen=True, slots=True)
class Step:
    """One predicted action in the output of `deploy --plan`: a start ("+"), a stop ("-") or a change ("~")."""

    sign: str
    text: str


@dataclass(frozen=True, slots=True)
class Forecast:
    steps: tuple[Step, ...]
    reasons: tuple[str, ...]
    after: ClusterView | None = field(default=None, compare=False, repr=False)  # once all steps are done


def forecast(view: ClusterView, app: str) -> Forecast:
    """Everything that would be done for one app from this view on."""
    steps: list[Step] = []
    reasons: list[str] = []
    runs = view.runs_of(app)
    if (unfinished := runs.active("")) is not None:
        reasons.append(f"the release command of an earlier deploy is still running ({unfinished.run_id})")
        view = replace(view, runs={**view.runs, app: replace(runs, runs=())})
    for _ in range(ROUNDS_MAX):
        plan = reconcile(view)
        reasons += [reason.text for reason in plan.reasons if reason.app == app and reason.text not in reasons]
        entries = [entry for entry in plan.entries if _is_about(entry, view, app)]
        if not entries:
            return Forecast(tuple(steps), tuple(reasons), view)
        for entry in entries:
            step = _step_of(entry, view)
            steps += [step] if step is not None else []
            view = _after(view, entry)
    steps.append(Step("~", f"… more steps follow; only the first {ROUNDS_MAX} rounds are shown"))
    return Forecast(tuple(steps), tuple(reasons))


def forecast_deploy(view: ClusterView, manifest: Manifest) -> Forecast:
    """What a deploy of this manifest would do if all goes well, and why."""
    name, old = manifest.name, view.apps.get(manifest.name)
    number = 1 + max((known for app, known in view.releases if app == name), default=0)
    stable = 0 if old is None else old.current if old.state is ReleaseState.STABLE else old.previous_stable
    next_replica = 1 if old is None else old.next_replica
    before = None if old is None else view.manifest_of(name, old.current)
    app = App(name, number, stable, replicas_after(old, manifest, before), ReleaseState.ROLLING, "", 0, next_replica)
    release = Release(name, number, "", 0, encode_manifest(manifest), "", 0, ())
    wished = replace(view, apps={**view.apps, name: app}, releases={**view.releases, (name, number): release})
    told = forecast(wished, name)
    first = Step("~", f"release {number} of {name}" + (f" replaces {old.current}" if old else ""))
    notice = scale_notice(old, manifest, before)
    scale = [Step("~", notice)] if notice else []
    jobs = []
    for job in manifest.cron:
        zone = job.timezone or ZONE_UNKNOWN
        jobs.append(Step("~", f"cron job {job.name} runs at `{job.schedule}` ({zone}): {masked_text(job.command)}"))
    if view.is_stopped(name):
        return Forecast((first, *scale, Step("~", stopped_notice(name))), ())
    return Forecast((first, *scale, *told.steps, *jobs), told.reasons, told.after)


def _is_about(entry: Entry, view: ClusterView, app: str) -> bool:
    match entry:
        case Assign(app=name):
            return name == app
        case Unassign(replica_id=replica_id):
            return view.assignments[replica_id].app == app or entry.reason == eviction_reason(app)
        case SetApp(app=changed):
            return changed.name == app
    placed = run_change(entry)
    return isinstance(placed, PlaceRun) and placed.app == app


def _step_of(entry: Entry, view: ClusterView) -> Step | None:
    match entry:
        case Assign(release=release, node=node):
            return Step("+", f"a replica of release {release} on {view.name_of(node)}{_replacement(entry, view)}")
        case Unassign(replica_id=replica_id):
            known = view.assignments[replica_id]
            return Step("-", f"{replica_id} (release {known.release}) on {view.name_of(known.node)}")
    if isinstance(placed := run_change(entry), PlaceRun):
        command = decode_manifest(view.releases[placed.app, placed.release].manifest).release_command
        return Step("+", f"the release command on {view.name_of(placed.node)}: {masked_text(command)}")
    return None


def _replacement(entry: Assign, view: ClusterView) -> str:
    if not entry.replaces:
        return ""
    manifest = decode_manifest(view.releases[entry.app, entry.release].manifest)
    why = "it is the only worker" if stops_first(view.apps[entry.app], manifest) else "no node has room for both"
    return f", in place of {entry.replaces}, which stops first because {why}"


def _after(view: ClusterView, entry: Entry) -> ClusterView:
    """The view once this entry has been applied and what it started is healthy."""
    match entry:
        case Assign(app=name, release=release, node=node, reason=reason, number=number):
            taken = [one.index for one in view.assignments.values()] + [one.index for one in view.memories.values()]
            index = 1 + max([*taken, view.runs_of(name).restart_index])
            made = Assignment(f"{name}-{number}", name, release, node, index, 0, reason, has_lease=entry.has_lease)
            return replace(
                view,
                assignments={**view.assignments, made.replica_id: made},
                apps={**view.apps, name: replace(view.apps[name], next_replica=number + 1)},
                gossip=_reported(view.gossip, made),
            )
        case Unassign(replica_id=replica_id):
            return replace(view, assignments={key: one for key, one in view.assignments.items() if key != replica_id})
        case SetApp(app=changed):
            settled = replace(changed, next_replica=view.apps[changed.name].next_replica)
            return replace(view, apps={**view.apps, changed.name: settled})
    if isinstance(placed := run_change(entry), PlaceRun):
        runs = replace(view.runs_of(placed.app), released=(placed.release,))
        return replace(view, runs={**view.runs, placed.app: runs})
    return view


def _reported(gossip: Mapping[NodeId, NodeFacts], made: Assignment) -> Mapping[NodeId, NodeFacts]:
    facts = gossip.get(made.node)
    if facts is None or facts.record is None:
        return gossip
    report = ReplicaReport(made.replica_id, made.app, made.release, made.index, ReplicaHealth.HEALTHY, 1, 0, "")
    record: NodeRecord = replace(facts.record, replicas=(*facts.record.replicas, report))
    return {**gossip, made.node: NodeFacts(facts.state, record)}
