"""The house's own rules, held by a test: sizes with a ratchet, machines without I/O."""

from __future__ import annotations

import ast
import re
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
PACKAGES = ("mesh", "gossip", "consensus", "scheduler", "storage", "query", "daemon", "cli")

FILE_LINES_MAX = 700
FUNCTION_LINES_MAX = 60

MACHINES = (
    "gossip/*.py",
    "scheduler/postgres/*.py",
    "scheduler/replication/*.py",
    "daemon/postgres/status_updates.py",
    "consensus/ledger/features/postgres.py",
    "daemon/apps/projects/schedule.py",
    "daemon/apps/projects/decisions.py",
    "daemon/apps/ports/flows.py",
    "daemon/accounts/guesses.py",
    "daemon/apps/images/retention.py",
    "daemon/apps/git/following.py",
    "daemon/apps/git/source.py",
    "scheduler/manifest/access.py",
    "scheduler/agent/port_choice.py",
    "scheduler/builds/failed_line.py",
    "daemon/sql/history/points.py",
    "daemon/backup/schedule/timing.py",
    "daemon/backup/schedule/problems.py",
    "daemon/files/cdn/purge_queue.py",
    "daemon/cluster/bootstrap.py",
    "storage/maintenance/remote_plan.py",
    "storage/replication/read_order.py",
    "consensus/raft/*.py",
    "consensus/ledger/apply_*.py",
    "consensus/proposals/forwarding.py",
    "consensus/replica/group*.py",
    "consensus/groups/directory.py",
    "consensus/groups/liveness.py",
    "consensus/groups/placement.py",
    "consensus/groups/sleeping.py",
    "consensus/groups/state.py",
    "consensus/groups/reconciler.py",
    "consensus/layout/*.py",
    "consensus/ledger/ledger_*.py",
    "consensus/ledger/features/*.py",
    "consensus/proposals/proposer.py",
    "consensus/ledger/records.py",
    "consensus/proposals/request_queue.py",
    "consensus/log/segments.py",
    "query/shards/placing/*.py",
    "query/shards/transitions.py",
    "scheduler/providers/rotation*.py",
    "scheduler/agent/backoff.py",
    "scheduler/autoscaling/*.py",
    "scheduler/agent/lease.py",
    "scheduler/planning/filters.py",
    "scheduler/planning/handover.py",
    "scheduler/planning/sharing.py",
    "scheduler/planning/dry_run.py",
    "scheduler/agent/health_gate.py",
    "scheduler/agent/local_plan.py",
    "scheduler/planning/cluster_view.py",
    "scheduler/manifest/manifest.py",
    "scheduler/planning/model.py",
    "scheduler/planning/placement.py",
    "scheduler/planning/rebalancing.py",
    "scheduler/planning/reconcile.py",
    "scheduler/planning/planner.py",
    "scheduler/agent/replica_plan.py",
    "scheduler/planning/rollout.py",
    "scheduler/planning/rollbacks.py",
    "scheduler/manifest/rollbacks.py",
    "scheduler/planning/scores.py",
    "scheduler/planning/timers.py",
    "scheduler/ingress/balance.py",
    "scheduler/ingress/guards.py",
    "scheduler/ingress/host_rules.py",
    "daemon/apps/domains/destinations.py",
    "scheduler/ingress/guarded_apps.py",
    "scheduler/ingress/routes.py",
    "scheduler/ingress/public_names.py",
    "scheduler/planning/one_offs.py",
    "scheduler/planning/scaling.py",
    "scheduler/planning/trust.py",
    "scheduler/planning/volumes.py",
    "daemon/apps/volumes/replication/duties.py",
    "daemon/apps/volumes/replication/restarts.py",
    "daemon/apps/volumes/stores/choice.py",
    "daemon/apps/volumes/stores/health.py",
    "scheduler/volumes/pacing.py",
    "scheduler/volumes/steps.py",
    "scheduler/volumes/member/follower.py",
    "scheduler/volumes/member/history.py",
    "scheduler/volumes/member/messages.py",
    "scheduler/volumes/member/primary.py",
    "scheduler/volumes/member/progress.py",
    "scheduler/volumes/member/throttle.py",
    "mesh/transports/ws_framing.py",
    "mesh/transports/ws_refusals.py",
    "daemon/cluster/discovery/address_book.py",
    "daemon/cluster/discovery/announcements.py",
    "scheduler/untrusted_output.py",
    "daemon/edge/untrusted/order_contents.py",
    "daemon/edge/untrusted/reports.py",
    "daemon/monitoring/alerts/alerter.py",
    "daemon/monitoring/alerts/error_rates.py",
    "daemon/monitoring/alerts/findings.py",
    "daemon/monitoring/alerts/rules.py",
    "daemon/edge/sleep/idleness.py",
    "daemon/edge/sleep/waker.py",
    "daemon/cluster/allowances.py",
    "scheduler/agent/diagnosis.py",
    "scheduler/agent/start_record.py",
    "daemon/dashboard/live_gauges.py",
    "daemon/dashboard/live_log_buffer.py",
    "daemon/web/sign_ins.py",
    "daemon/apps/compose/*.py",
    "daemon/apps/dns/names.py",
    "daemon/apps/dns/reconciler.py",
    "daemon/apps/dns/selection.py",
    "daemon/apps/dns/settings.py",
    "daemon/apps/domains/ownership.py",
    "daemon/apps/domains/renewal.py",
    "query/pgwire/client_protocol.py",
    "query/pgwire/framing.py",
    "query/pgwire/messages.py",
    "query/pgwire/protocol.py",
    "query/pgwire/replies.py",
    "query/pgwire/requests.py",
    "query/pgwire/row_codecs.py",
    "query/pgwire/scram.py",
    "query/pgwire/statements.py",
    "storage/chunks/chunks.py",
    "storage/maintenance/remote_inventory.py",
    "storage/maintenance/remote_plan.py",
    "mesh/link/frame_rate.py",
    "mesh/link/framing.py",
    "mesh/link/keepalive.py",
    "mesh/link/mux_events.py",
    "mesh/link/mux_state.py",
    "mesh/link/oneway.py",
    "mesh/link/repeats.py",
    "consensus/replica/idle_messages.py",
    "mesh/peers/backoff.py",
    "mesh/peers/direct_paths.py",
    "mesh/peers/path_finder.py",
    "mesh/peers/path_race.py",
    "mesh/security/invite.py",
    "mesh/backoff.py",
    "mesh/machine.py",
    "mesh/link/mux.py",
    "mesh/names.py",
    "mesh/link/tail_probe.py",
    "mesh/security/trust.py",
    "mesh/versioned.py",
    "mesh/http/http1.py",
    "mesh/webrtc/diagnosis.py",
    "mesh/webrtc/flow.py",
    "mesh/webrtc/sdp.py",
    "daemon/monitoring/export/accounts.py",
    "daemon/monitoring/export/send_queue.py",
    "daemon/monitoring/metrics/downsample.py",
    "daemon/monitoring/metrics/series.py",
)
SHELLS = ("gossip/datagrams.py", "gossip/service.py", "gossip/watchers.py")
"""What the patterns above catch and is a shell all the same."""

IMPURE = {"trio", "socket", "ssl", "os", "time", "lmdb", "subprocess", "select", "threading", "pathlib", "tempfile"}
IMPURE_CALLS = {"datetime.now", "datetime.utcnow", "random.random", "random.choice", "random.randint", "random.shuffle"}


def sources() -> list[Path]:
    return [path for package in PACKAGES for path in sorted((ROOT / package).rglob("*.py"))]


def name(path: Path) -> str:
    return path.relative_to(ROOT).as_posix()


def machines() -> list[Path]:
    found = {path for pattern in MACHINES for path in ROOT.glob(pattern)}
    return sorted(path for path in found if name(path) not in SHELLS)


Trees = dict[str, list[ast.AST]]


@pytest.fixture(scope="module")
def trees() -> Trees:
    """The syntax nodes of each source file, beginning with the module."""
    return {name(path): list(ast.walk(ast.parse(path.read_text()))) for path in sources()}


def test_no_file_is_longer_than_one_subject_needs() -> None:
    lengths = {name(path): path.read_text().count("\n") for path in sources()}
    too_long = {path for path, length in lengths.items() if length > FILE_LINES_MAX}
    assert not too_long, "split the file by subject"


def test_every_pattern_of_the_machine_list_matches_a_file() -> None:
    assert not [pattern for pattern in (*MACHINES, *SHELLS) if not any(ROOT.glob(pattern))]


def test_every_function_fits_on_a_screen(trees: Trees) -> None:
    too_long = [
        f"{path}:{node.lineno} {node.name} {length}"
        for path, nodes in trees.items()
        for node in nodes
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)
        if (length := (node.end_lineno or 0) - node.lineno + 1) > FUNCTION_LINES_MAX
    ]
    assert not too_long


def impurities(path: Path) -> set[str]:
    tree = ast.parse(path.read_text())
    imported = set()
    for node in ast.walk(tree):
        if isinstance(node, ast.Import):
            imported |= {alias.name.split(".")[0] for alias in node.names}
        elif isinstance(node, ast.ImportFrom) and node.module and node.level == 0:
            imported.add(node.module.split(".")[0])
    called = {ast.unparse(node.func) for node in ast.walk(tree) if isinstance(node, ast.Call)}
    return imported & IMPURE | called & IMPURE_CALLS


def test_a_machine_does_no_io_and_asks_no_clock() -> None:
    assert not {name(path): found for path in machines() if (found := impurities(path))}


def test_frozen_classes_of_the_daemon_are_made_by_its_own_dataclass() -> None:
    """The library's cost each start time and memory (`mesh.dataclass`); whoever imports nothing of ours is excused."""
    known = "from dataclasses import dataclass"
    guilty = [
        name(path)
        for path in sources()
        if "@dataclass(frozen=True, slots=True)" in (text := path.read_text()) and known in text
    ]
    assert not [path for path in guilty if not path.startswith(("cli/", "daemon/documents/", "mesh/dataclass.py"))]


def test_every_module_says_what_it_is(trees: Trees) -> None:
    assert not [path for path, nodes in trees.items() if nodes[0].body and not ast.get_docstring(nodes[0])]


def test_no_error_is_swallowed_below_the_edge() -> None:
    bare = re.compile(r"except( Exception| BaseException)?:\s*\n\s*(pass|continue)\b")
    guilty = [name(path) for path in sources() if bare.search(path.read_text())]
    assert not guilty


def test_secrets_are_compared_in_constant_time(trees: Trees) -> None:
    """`==` on something called a secret, mac, hash or signature is a timing leak (attack 16)."""
    guilty = []
    for path, nodes in trees.items():
        for node in nodes:
            if isinstance(node, ast.Compare) and any(isinstance(op, ast.Eq | ast.NotEq) for op in node.ops):
                sides = [ast.unparse(side) for side in (node.left, *node.comparators)]
                if any(re.search(r"\b(secret|secret_hash|mac|signature|password)$", side) for side in sides):
                    guilty.append(f"{path}:{node.lineno}")
    assert not guilty


def test_every_command_is_named_in_the_readme_or_its_help() -> None:
    from cli.main import COMMANDS, overview

    for command in COMMANDS:
        assert f"  {command} " in overview()


def test_the_locks_name_no_address_and_have_hashes() -> None:
    for lock in ("requirements.txt", "requirements-dev.txt"):
        text = (ROOT / lock).read_text()
        assert "://" not in text
        assert "--find-links" not in text
        pinned = [line for line in text.splitlines() if re.match(r"^[a-z0-9._-]+==", line, re.IGNORECASE)]
        assert pinned
        assert text.count("--hash=") >= len(pinned)
