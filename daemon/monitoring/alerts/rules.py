"""The alert rules: each checks for one kind of problem, such as a node that is down, and words its message. No I/O."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping, Sequence

from consensus.layout.table import COPIES
from consensus.ledger.features.runs import RunState
from consensus.ledger.ledger_state import LedgerState
from consensus.ledger.records import App, Member, MemberStatus, ReleaseState
from daemon.base.advice import DATA_DISK_FULL, advice_for_down_node, advice_for_lost_quorum
from daemon.documents.apps import Replica
from daemon.monitoring.alerts.findings import (
    APP_FAILING,
    AT_ONCE,
    BACKUP_FAILED,
    CRITICAL,
    CRON_FAILED,
    DEPLOY_FAILED,
    DISK_FULL,
    DNS_FAILED,
    FILES,
    HIGH_5XX,
    INCOMPLETE,
    MISSING_COPIES,
    NO_QUORUM,
    NODE_DOWN,
    PAUSED_AFTER_RESTORE,
    UNVERIFIED,
    WARNING,
    Finding,
    Observation,
)
from gossip.record import NodeRecord
from mesh.dataclass import dataclass
from scheduler.manifest.manifest import decode_manifest
from scheduler.planning.model import serving_release
from scheduler.planning.rollout import wanted

LOST_FILES = "lost-files"
"""Like `DISK_FULL`, `MISSING_COPIES` and `high-5xx:APP`, a condition that a node reports in its gossip record."""

SHARDS, UNREACHABLE_SHARDS = "shards", "unreachable-shards"

LIVING = ("alive", "suspect")
NAMES_MAX = 5
DNS_ALERTS_MAX = 10


@dataclass(frozen=True, slots=True)
class NodeFacts:
    """The facts about one member that the alert rules check: its membership record, liveness and gossip record."""

    member: Member
    state: str  # as gossip has it, or "asleep", "waking" or "failed" for a hosted node that sleeps and is not alive
    record: NodeRecord | None
    is_hosted: bool = False

    @property
    def conditions(self) -> tuple[str, ...]:
        """The problems that it reports. Only a trusted node is believed about anything but itself."""
        return self.record.conditions if self.record and self.member.trusted and self.state in LIVING else ()


def check_quorum(seen: Observation, me: str, voters: Collection[str], reached: Collection[str]) -> None:
    """Report that this node has no leader."""
    missing = _names([name for name in voters if name not in reached])
    cause = f"{me} cannot reach {missing}" if missing else f"{me} reaches all voters, but they have elected no leader"
    hint = advice_for_lost_quorum(missing) if missing else "run `freecloud status` on each node"
    seen.add(Finding(NO_QUORUM, "", CRITICAL, f"no quorum, so writes are unavailable: {cause}", hint))


def check_node(seen: Observation, node: NodeFacts) -> None:
    """Check that a node is up and has disk space. `freecloud down` leaves a node draining, or as having left."""
    member, name = node.member, node.member.name
    if member.status is MemberStatus.DRAINING and node.state not in LIVING:
        return
    if member.is_part_time and node.state not in LIVING:
        return
    if node.state in ("left", "asleep") or not member.seen_alive:
        return
    if node.state in ("down", "unknown", "failed"):
        summary = f"node {name} did not wake" if node.state == "failed" else f"node {name} is down"
        hint = advice_for_down_node(name, is_hosted=node.is_hosted, home=node.record.home if node.record else "")
        seen.add(Finding(NODE_DOWN, name, CRITICAL if member.trusted else WARNING, summary, hint))
    elif node.state != "alive":
        seen.unsure.add((NODE_DOWN, name))
    see = "see `freecloud disk` and `freecloud disk prune`" if member.trusted else "run `freecloud status` there"
    hint = f"free some space on {name}; {see}"
    if node.record is None or node.state not in LIVING:
        seen.unsure.add((DISK_FULL, name))
    elif DISK_FULL in node.conditions and member.is_part_time:
        seen.add(Finding(DISK_FULL, name, WARNING, f"the disk of node {name} is full, so its copy falls behind", hint))
    elif DISK_FULL in node.conditions:
        seen.add(Finding(DISK_FULL, name, CRITICAL, f"the disk of node {name} is full, so it rejects writes", hint))
    elif DATA_DISK_FULL in node.conditions:
        summary = f"the data disk of node {name} is full, so it rejects files, deploys and new databases"
        seen.add(Finding(DISK_FULL, name, WARNING if member.is_part_time else CRITICAL, summary, hint))
    elif not member.trusted and not node.is_hosted and node.record.disk_free_bytes == 0:
        seen.add(Finding(DISK_FULL, name, WARNING, f"the disk of untrusted node {name} is nearly full", hint))


def should_serve(state: LedgerState, app: App) -> bool:
    """Return false for an app that is stopped, or whose first release has not been healthy yet."""
    return app.replicas > 0 and serving_release(app) > 0 and not state.runs.is_stopped(app.name)


def check_app(seen: Observation, state: LedgerState, app: App, replicas: Sequence[Replica]) -> None:
    """Check an app's replicas. A rollout has its own deadline, and a first start may include a long build."""
    want = wanted(app, decode_manifest(state.releases[app.name, app.current].manifest))
    ready = sum(each["health"] == "healthy" or each["asleep"] for each in replicas)
    starting = sum(
        each["health"] in ("assigned", "starting") and not each["restarts"] and not each["asleep"] for each in replicas
    )
    if not want or state.runs.is_stopped(app.name) or (ready >= want and app.state is ReleaseState.STABLE):
        return
    summary = f"app {app.name} has {ready} of {want} replicas healthy"
    if app.state is ReleaseState.FAILED:
        summary = f"the latest release of app {app.name} failed, and it has {ready} of {want} replicas healthy"
    elif app.state is ReleaseState.ROLLING or ready + starting >= want:
        seen.unsure.add((APP_FAILING, app.name))
        return
    seen.add(Finding(APP_FAILING, app.name, CRITICAL, summary, f"run `freecloud apps why {app.name}`"))


def check_errors(seen: Observation, state: LedgerState, nodes: Sequence[NodeFacts]) -> None:
    """Collect the apps for which a node's ingress reports many 5xx responses."""
    reporters: dict[str, list[str]] = {}
    for node in nodes:
        for code, _, name in (condition.partition(":") for condition in node.conditions):
            if code == HIGH_5XX and name in state.apps and should_serve(state, state.apps[name]):
                reporters.setdefault(name, []).append(node.member.name)
    for name, through in reporters.items():
        summary = f"many requests to app {name} fail with a 5xx status (through {_names(through)})"
        hint = f"run `freecloud apps logs {name}` and `freecloud apps why {name}`"
        seen.add(Finding(HIGH_5XX, name, WARNING, summary, hint))


def check_cron(seen: Observation, state: LedgerState, app: App) -> None:
    """Check the latest finished run of each job that the app still has."""
    finished = (RunState.SUCCEEDED, RunState.FAILED)
    latest = {run.job: run for run in state.runs.of(app.name).runs if run.job and run.state in finished}
    release = state.releases.get((app.name, serving_release(app)))
    for job in decode_manifest(release.manifest).cron if latest and release else ():
        if (run := latest.get(job.name)) and run.state is RunState.FAILED and not state.runs.precedes_stop(run):
            summary = f"cron job {job.name} of app {app.name} {run.detail or 'failed'}"
            hint = f"run `freecloud apps runs {app.name}`; the alert resolves when the job next succeeds"
            seen.add(Finding(CRON_FAILED, f"{app.name}/{job.name}", WARNING, summary, hint))


def check_backup(seen: Observation, problem: Finding | None) -> None:
    """Report a scheduled backup that cannot run, has failed, is overdue, is incomplete or is not verified."""
    if problem is not None:
        seen.add(problem)
        if problem.subject != UNVERIFIED:  # a more serious problem hides these
            seen.unsure |= {(BACKUP_FAILED, INCOMPLETE), (BACKUP_FAILED, UNVERIFIED)}


def check_expiry(seen: Observation, paused_buckets: int) -> None:
    """Report expiry rules that a restore has paused. Alerts leave the mesh, so they name no bucket."""
    if paused_buckets:
        summary = f"objects do not expire, because a restore has paused the rules of {paused_buckets} of the buckets"
        hint = "once you have the objects that you need, run `freecloud storage expire --resume`"
        seen.add(Finding(PAUSED_AFTER_RESTORE, "expiry", WARNING, summary, hint, AT_ONCE))


def check_followed(seen: Observation, problems: Mapping[str, str]) -> None:
    """Report each app that does not run the newest commit of the branch that it follows."""
    for app, problem in problems.items():
        hint = f"run `freecloud git show {app}`; the alert resolves at the next successful deploy or check"
        seen.add(Finding(DEPLOY_FAILED, app, WARNING, problem, hint))


def check_dns(seen: Observation, problems: Mapping[str, tuple[str, str]]) -> None:
    """Report the names whose DNS records cannot be updated. One wrong login must not use up the open alerts."""
    for name, (problem, hint) in list(problems.items())[:DNS_ALERTS_MAX]:
        seen.add(Finding(DNS_FAILED, name, WARNING, problem, hint))
    seen.unsure.update((DNS_FAILED, name) for name in problems)


def count_short_partitions(state: LedgerState, nodes: Sequence[NodeFacts]) -> tuple[int, int]:
    """Count the partitions with too few reachable holders: those that stay so, and those that are gaining holders.

    A node that restarts or was stopped on purpose counts as a holder, and a mesh is not short of nodes it never had.
    """
    table, offers = state.layout.table, state.layout.capacities
    if table is None:
        return 0, 0
    draining = {node.member.node_id for node in nodes if node.member.status is MemberStatus.DRAINING}
    present = draining | {node.member.node_id for node in nodes if node.state in (*LIVING, "away")}
    able = {each.member.node_id for each in nodes if each.member.is_always_on} - draining
    want = min(COPIES, sum(node in table.nodes or (node in offers and offers[node].has_room) for node in able))
    here = {index for index, node in enumerate(table.nodes) if node in present}
    short = gaining = 0
    for (holders, heirs), count in Counter((place.holders, place.incoming) for place in table.places).items():
        if len(here.intersection(holders + heirs)) < want:
            short += count
        elif len(here.intersection(holders)) < want:
            gaining += count
    return short, gaining


def check_files(seen: Observation, nodes: Sequence[NodeFacts], *, is_short: bool, is_gaining: bool) -> None:
    """Check the copies of files, by the layout and by what the nodes' repair and audit have found."""
    summary, hint = "some files have too few copies", "run `freecloud storage status`"
    if is_short:
        seen.add(Finding(MISSING_COPIES, FILES, WARNING, f"{summary} on reachable nodes", hint))
    elif any(MISSING_COPIES in node.conditions for node in nodes):
        seen.add(Finding(MISSING_COPIES, FILES, WARNING, f"{summary}, and the repair has not finished", hint))
    elif is_gaining:
        seen.unsure.add((MISSING_COPIES, FILES))
    if through := _names([node.member.name for node in nodes if LOST_FILES in node.conditions]):
        hint = f"run `freecloud storage check` on {through}"
        seen.add(Finding(MISSING_COPIES, LOST_FILES, CRITICAL, "some files have no readable copy", hint))


def check_shards(seen: Observation, *, unreachable: int, short: int) -> None:
    hint = "run `freecloud db shards`"
    if unreachable:
        summary = "some SQL shards have no reachable copy, so statements that need them fail"
        seen.add(Finding(MISSING_COPIES, UNREACHABLE_SHARDS, CRITICAL, summary, hint))
    if short or unreachable:
        seen.add(Finding(MISSING_COPIES, SHARDS, WARNING, "some SQL shards have too few reachable copies", hint))


def _names(names: Collection[str]) -> str:
    more = f" and {len(names) - NAMES_MAX} more" if len(names) > NAMES_MAX else ""
    return ", ".join(sorted(names)[:NAMES_MAX]) + more
