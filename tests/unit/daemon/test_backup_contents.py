"""Everything in the cluster state is either in a backup or left out on purpose.

A failure here means that something was added. Save and restore it in `daemon/backup/rules/`, or list it as left
out with the reason. If the user must then redo it, name it in a warning of the restore.
"""

from __future__ import annotations

import json
import re
from dataclasses import fields
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest
import trio

from consensus.ledger.features.domains import Domain, DomainsSnapshot
from consensus.ledger.features.packages import DependencyLock, PackageLock
from consensus.ledger.features.postgres_records import Database, PostgresSnapshot, Server
from consensus.ledger.features.runs import AppRuns
from consensus.ledger.features.sites import SiteRecord
from consensus.ledger.features.vault import VaultSnapshot
from consensus.ledger.features.volume_records import AppVolumes, VolumesSnapshot
from consensus.ledger.ledger_facts import Facts
from consensus.ledger.ledger_state import LedgerState
from consensus.ledger.records import ApiToken, App, Release, SecretRecord
from daemon.api.backup.backup import backup_context
from daemon.backup import saving
from daemon.backup.rules import old_nodes, public_buckets, remotes
from daemon.backup.secret_kinds import treatment_of
from daemon.files.remotes.login import RemoteLogin
from daemon.files.remotes.records import RemoteRecord
from daemon.startup.features import FEATURES
from scheduler.providers.remote_entries import restored_prefix
from tests.unit.test_house import PACKAGES

ROOT = Path(__file__).parents[3]

NODES = "belongs to the old nodes"
HISTORY = "history"
DERIVED = "the new mesh makes its own"

FIELDS: dict[Any, tuple[str, dict[str, str]]] = {
    Facts: (
        "apps releases tokens secrets",
        {"members invites assignments outs sessions log_resets": NODES, "limits mesh keys": DERIVED},
    ),
    App: ("name current previous_stable replicas state reason", {"changed_ms next_replica": DERIVED}),
    Release: ("app number bundle bundle_bytes manifest manifest_text created_ms", {"holders": NODES}),
    ApiToken: (
        "token_id name secret_hash scopes created_ms expires_ms user maker",
        {"is_session": "users sign in again"},
    ),
    SecretRecord: ("name ciphertext updated_ms", {"generation": DERIVED}),
    AppRuns: ("app released slots completed", {"runs": HISTORY, "attempted restart_index": DERIVED}),
    VaultSnapshot: ("retired header entries", {"version": DERIVED}),
    DomainsSnapshot: ("domains", {"nodes": NODES, "orders attempts_ms": HISTORY}),
    Domain: ("name app by_command redirect is_hooks is_dashboard is_inside is_reserved", {"index": DERIVED}),
    SiteRecord: ("app provider name workspace site_id url project", {"published_ms": HISTORY}),
    PackageLock: ("key files notes", {"created_ms": HISTORY}),
    DependencyLock: ("key app refresh_id bundles title listing file_name content", {"used_ms": HISTORY}),
    VolumesSnapshot: ("apps", {"leftovers retired": NODES, "outcomes dead_repositories": HISTORY}),
    AppVolumes: (
        "app node volumes port",
        {"repository epoch next_snapshot": DERIVED, "snapshots": HISTORY, "operation problem replication": NODES},
    ),
    PostgresSnapshot: ("server databases", {"retired": NODES, "dead_archives unfinished unbound_apps": HISTORY}),
    Server: (
        "files settings",  # of the packages, only the major version
        {
            "id epoch revision generation origin peaks": DERIVED,
            "platform chain joiner in_sync is_alone is_star successor is_cut_off is_behind is_rejoining": NODES,
            "created_ms changed_ms reason": HISTORY,
        },
    ),
    Database: ("name app extensions locale", {"created_ms": HISTORY}),
    RemoteRecord: ("name kind settings prefix cap_bytes added_ms", {}),
}
"""For each record: the fields that are saved, and those that are left out, by reason."""

PARTS_SAVED = {"runs", "domains", "vault", "sites", "packages", "volumes", "postgres"}
PARTS_LEFT_OUT = {
    "ports": DERIVED,  # from the manifests of the restored releases
    **dict.fromkeys(("layout", "groups", "hosted", "services", "sleep", "standalone", "traffic"), NODES),
    **dict.fromkeys(("alerts", "autoscale", "moves"), HISTORY),  # the rules of autoscaling are in the manifest
}

WRITERS = {
    "daemon/secrets/records.py": "git:follow:web",
    "daemon/api/apps/secrets.py": "NAME",
    "daemon/backup/rules/secrets.py": "NAME",
    "daemon/backup/rules/vault.py": "backup:login:",
    "daemon/backup/target.py": "backup:restore",
    "daemon/deploys/removed/records.py": "removed:web",
    "daemon/files/cdn/directory.py": "public:",
    "daemon/apps/domains/issuer.py": "tls:",
    "daemon/apps/projects/lock.py": "project:",
    "daemon/monitoring/export/store.py": "telemetry:destinations",
    "daemon/files/remotes/records.py": "storage:remotes",
    "daemon/postgres/node.py": "postgres:",
    "daemon/files/s3/keys.py": "s3:key:",
    "daemon/secrets/app_secrets.py": "env:",
    "daemon/secrets/bucket_keys.py": "bucket:",
    "daemon/secrets/registry_logins.py": "registry:",
    "daemon/sql/app_databases.py": "database:",
    "daemon/sql/attaching.py": "instance:",
    "daemon/sql/direct_access.py": "database:direct:",
    "daemon/sql/sql_salt.py": "sql:salt",
}
"""The modules that store secrets, each with a name that it uses."""

NOT_SECRETS = {"volume:", "pg:", "app:", "invite:"}


def sources() -> dict[str, str]:
    paths = (path for package in PACKAGES for path in (ROOT / package).rglob("*.py"))
    return {str(path.relative_to(ROOT)): path.read_text() for path in paths}


@pytest.mark.parametrize("record", FIELDS, ids=lambda record: record.__name__)
def test_each_field_is_saved_or_left_out(record: Any) -> None:
    saved, left_out = FIELDS[record]
    assert sorted(" ".join([saved, *left_out]).split()) == sorted(field.name for field in fields(record))


def test_each_part_is_saved_or_left_out() -> None:
    """The object index and the SQL store are not among these. They have sections of their own."""
    assert set(LedgerState()._parts) == PARTS_SAVED | PARTS_LEFT_OUT.keys()


def test_each_kind_of_hidden_secret_belongs_to_one_feature() -> None:
    texts = sources()
    constant = re.compile(r'^[A-Z][A-Z0-9_]* = "([a-z0-9-]+:[a-z0-9:-]*)"', re.MULTILINE)
    names = {name for text in texts.values() for name in constant.findall(text)} - NOT_SECRETS
    declared = [pair for feature in FEATURES for pair in feature.secret_kinds.items()]
    cure = "list each kind of secret in the `secret_kinds` of one feature in daemon/startup/features.py"
    assert sorted(names) == sorted(prefix for prefix, _ in declared), cure
    writers = {path for path, text in texts.items() if "PutSecret(" in text and not path.startswith("consensus/")}
    writers = {path for path in writers if not path.startswith("daemon/backup/schedule/")}
    assert writers == set(WRITERS), "list each module that stores a secret in WRITERS in this file"
    unknown = [name for name in WRITERS.values() if not treatment_of(name, dict(declared))]
    assert not unknown, cure
    assert treatment_of("new-kind:x", dict(declared)) is None


def test_a_remotes_credential_is_valid_only_for_its_own_prefix_and_the_folders_of_restored_meshes() -> None:
    first = "freecloud/aaa/"
    second = restored_prefix(first, "bbb")
    third = restored_prefix(second, "ccc")
    assert (restored_prefix(first, "aaa"), second, third) == (first, f"{first}restored/bbb/", f"{first}restored/ccc/")
    for signed in (first, second):
        login = RemoteLogin("s3", {}, signed, {})
        assert all(login.is_for("s3", {}, prefix) for prefix in (signed, third))
        others = ("freecloud/bbb/", "", f"{first}restored/../", f"{first}restored/../../x/")
        assert not any(login.is_for("s3", {}, prefix) for prefix in others)
    assert not RemoteLogin("s3", {}, second, {}).is_for("s3", {}, first)


def test_the_settings_of_a_removed_bucket_do_not_pass_to_its_namesake(monkeypatch: pytest.MonkeyPatch) -> None:
    old, new = (
        ("bucket_settings", {"bucket": "site", "settings": json.dumps({"bucket_id": each})}) for each in ("old", "new")
    )
    monkeypatch.setattr(public_buckets, "_public_buckets", lambda core: [old, new])
    monkeypatch.setattr(remotes, "read_records", lambda core: {})
    monkeypatch.setattr(saving, "change_deadline", lambda core: 0.0)
    monkeypatch.setattr(old_nodes, "has_objects", lambda files: False)
    services = Mock(
        features=FEATURES,
        ledger=SimpleNamespace(state=LedgerState(), read_barrier=AsyncMock()),
        files=SimpleNamespace(
            refresh=AsyncMock(), indexes=AsyncMock(), buckets=list, bucket=lambda name: SimpleNamespace(bucket_id="new")
        ),
    )
    records = trio.run(saving.read_section, backup_context(services), "apps")
    assert [each for each in records if each[0] == "bucket_settings"] == [new]
