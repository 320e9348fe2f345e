"""The modules that a daemon loads while SQL is unused. Most of an idle node's memory is code (`bench.idle`)."""

from __future__ import annotations

import subprocess
import sys

from daemon.api.operations import LazyHandler
from daemon.startup.features import OPERATIONS

AT_START = "daemon.__main__, daemon.startup.supervisor, daemon.startup.node, daemon.startup.app_wiring"
FOR_APPS = "scheduler.manifest.manifest_reader, scheduler.bundles.archive_entries"

OF_NO_USE = {"difflib", "dulwich", "pyarrow", "scheduler.runtimes.shim_run", "zipfile"}

TO_KEEP_TABLES = {
    *("catalog", "catalog.definitions", "context", "context.settings", "context.function_context"),
    *("context.interrupts", "errors", "limits", "pgwire", "pgwire.limits", "types"),
    *("catalog.referenced", "catalog.padded_references", "values", "values.letter_case"),
}
"""Of `query`, beside its store and the channel to the sessions' process."""


def loaded_by(modules: str) -> set[str]:
    command = [sys.executable, "-c", f"import sys, {modules}; print(*sys.modules)"]
    return set(subprocess.run(command, capture_output=True, text=True, check=True).stdout.split())


def test_a_fresh_node_has_nothing_to_read_apps_with() -> None:
    assert not loaded_by(AT_START) & {"yaml", "tarfile"}


def test_a_fresh_node_has_not_loaded_cryptography() -> None:
    assert "cryptography" not in loaded_by(AT_START)


def test_a_node_with_an_app_has_loaded_what_it_needs_and_no_more() -> None:
    loaded = loaded_by(f"{AT_START}, {FOR_APPS}")
    assert not loaded & OF_NO_USE
    of_sql = {name.removeprefix("query.") for name in loaded if name.startswith("query.")}
    assert {name for name in of_sql if not name.startswith(("store", "channel"))} <= TO_KEEP_TABLES


def test_detection_through_the_api_loads_no_git_library() -> None:
    assert "dulwich" not in loaded_by("daemon.api.apps.detection_handlers")


def test_a_fresh_node_has_loaded_no_module_of_a_lazy_handler() -> None:
    lazy = {each.handler.module for each in OPERATIONS if isinstance(each.handler, LazyHandler)}
    assert lazy
    assert not lazy & loaded_by(AT_START)


def test_a_fresh_node_has_not_loaded_s3_public_buckets_or_remotes() -> None:
    optional = ("storage.s3.", "storage.backends", "storage.maintenance.remote", "storage.objects.multipart")
    optional += (
        "daemon.files.s3.",
        "daemon.files.cdn.",
        "daemon.files.remotes.",
        "daemon.backup.schedule.",
        "daemon.apps.git.",
        "anycrc",
        "xml.",
        "pyexpat",
    )
    loaded = {name for name in loaded_by(AT_START) if name.startswith(optional)}
    assert loaded <= {
        "daemon.files.s3.service",
        "daemon.files.cdn.messages",
        "daemon.files.cdn.service",
        "daemon.files.remotes.messages",
        "daemon.files.remotes.service",
        "daemon.backup.schedule.messages",
        "daemon.backup.schedule.service",
        "daemon.apps.git.service",
    }


def test_a_hosted_node_loads_no_raft_no_gossip_no_planner_no_starlette_and_no_aes() -> None:
    of_trusted = {
        "consensus.raft.raft",
        "consensus.ledger.ledger_state",
        "gossip.swim",
        "scheduler.planning.reconcile",
        "starlette",
    }
    assert of_trusted <= loaded_by(AT_START)
    edge = "daemon.edge.hosted.startup, daemon.edge.untrusted.node, daemon.edge.gateway.untrusted"
    of_trusted |= {"daemon.edge.untrusted.bucket_tunnel", "query.attached.address"}  # only for some apps
    of_trusted |= {"cryptography", "daemon.documents.status", "tomllib"}
    assert not of_trusted & loaded_by(f"daemon.__main__, daemon.startup.supervisor, {edge}")
