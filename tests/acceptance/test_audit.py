"""The audit log names who changed what, outlives nodes and quorum, and is in backups and in the log export."""

from __future__ import annotations

import json
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any
from urllib.parse import unquote

import httpx
import pytest

from daemon.audit.segments import Segments
from daemon.client import Client
from daemon.client_websocket import open_websocket
from mesh.errors import FreecloudError
from mesh.security.identity import load_identity
from tests.e2e.cluster import Daemon, cluster, wait_until
from tests.e2e.otlp import OtlpDouble
from tests.tools.backup_homes import run
from tests.tools.schema_check import misfits_printed

SECRET = "hunter2-do-not-log"


def found(node: Daemon, **query: object) -> list[dict[str, Any]]:
    return list(node.client.get("/v1/audit", **query)["entries"])


def token_client(owner: Daemon, node: Daemon, name: str, scope: str) -> tuple[Client, str]:
    token = owner.client.post("/v1/tokens", {"name": name, "scopes": [scope], "life_ms": 3_600_000})["token"]
    return Client(node.home, node=f"http://{node.addresses['http']}", token=token), token


def query(client: Client, sql: str) -> None:
    list(client.lines("POST", "/v1/db/query", body={"sql": sql}))


def exported(collector: OtlpDouble) -> list[dict[str, Any]]:
    return [json.loads(line.text) for line in collector.logs if line.text.startswith('{"id"')]


def test_changes_are_named_and_outlive_their_node(tmp_path: Path) -> None:
    with cluster(tmp_path) as mesh:
        first, second = mesh.start(2)
        client, token = token_client(second, second, "housemate", "deploy")
        (site := tmp_path / "site").mkdir()
        (site / "index.html").write_text("hello")
        (site / "app.yaml").write_text("name: site\nruntime: static\n")
        remote = {"FREECLOUD_NODE": f"http://{second.addresses['http']}", "FREECLOUD_TOKEN": token}
        run(replace(second, environment=second.environment | remote), "deploy", str(site))
        assert client.get("/v1/apps/site/releases")["releases"][0]["deployed_by"] == "token 'housemate'"
        client.call("PUT", "/v1/secrets/KEY", body={"value": SECRET})
        client.delete("/v1/apps/site")
        for refused in (lambda: client.get("/v1/audit"), lambda: client.post("/v1/invites")):
            with pytest.raises(FreecloudError, match="permission denied"):
                refused()
        wait_until("the last entry is copied", lambda: found(first, search="invites", who="housemate"))
        wait_until("the removal is copied", lambda: found(first, search="DELETE site"))
        second.destroy()

        printed = run(first, "audit", "--who", "housemate", "--json")
        assert not misfits_printed("audit", printed)
        entries = json.loads(printed)["entries"]
        assert [(each["action"], each["target"], each["outcome"]) for each in reversed(entries)][-4:] == [
            ("POST /v1/apps", "site", "ok"),
            ("PUT /v1/secrets/{name}", "KEY", "ok"),
            ("DELETE /v1/apps/{name}", "site", "ok"),
            ("POST /v1/invites", "", "refused"),
        ]
        assert {(each["node"], each["address"]) for each in entries} == {(second.name, "127.0.0.1")}
        segments = Segments(first.home / "audit", load_identity(first.home / "identity").derive_key("audit log"))
        stored = b"".join(map(segments.read, segments.sizes())).decode()
        assert second.name in stored and SECRET not in stored and token.split("_")[2] not in stored


@pytest.mark.nightly
def test_sql_terminals_strangers_the_export_and_a_restore(tmp_path: Path) -> None:
    with cluster(tmp_path / "old") as mesh, OtlpDouble() as collector:
        (node,) = mesh.start(1)
        run(node, "telemetry", "add", "otlp", "--url", collector.url, "--signals", "logs")
        client, _ = token_client(node, node, "shop", "data")
        query(client, "create table t (a text primary key)")
        for number in range(30):
            query(client, f"insert into t values ('{SECRET}{number}')")  # noqa: S608
        with pytest.raises(FreecloudError):
            query(client, f"insert into t values ('{SECRET}0')")  # noqa: S608
        statements = [(e["details"]["statement"], e["kind"], e["outcome"], e["count"]) for e in found(node, who="shop")]
        assert sorted(statements) == [
            ("CREATE TABLE", "change", "ok", 1),
            ("INSERT", "data", "failed", 1),
            ("INSERT", "data", "ok", 1),
            ("INSERT", "data", "ok", 29),
        ]

        (app := tmp_path / "app").mkdir()
        (app / "app.yaml").write_text("name: idle\nkind: worker\ncommand: sleep 600\n")
        run(node, "deploy", str(app))
        terminal = open_websocket(node.client, "/v1/apps/idle/exec")
        terminal.send(json.dumps({"command": ["sh", "-c", f"read a; exit 3 # {SECRET}"], "tty": True}))
        wait_until("the open terminal is on record", lambda: found(node, kind="terminal"))
        terminal.send(b"\0\n")
        wait_until("its end is", lambda: found(node, kind="terminal")[0]["outcome"] == "ok")
        terminal.close()
        (entry,) = found(node, kind="terminal")
        assert (entry["target"], entry["details"]) == ("idle", {"program": "sh", "tty": "yes", "exit_code": "3"})

        link = node.client.post("/v1/users", {"name": "guest", "scope": "read"})["url"].rpartition("=")[2]
        visitor = partial(httpx.post, trust_env=False, timeout=60)
        sign_in = f"http://{node.addresses['http']}/v1/sign-in"
        assert visitor(f"{sign_in}/password", json={"link": unquote(link), "password": SECRET}).is_success
        for name, password in (("guest", SECRET), ("guest", f"not {SECRET}"), (SECRET, SECRET)):
            visitor(sign_in, json={"name": name, "password": password})
        assert [(each["user"], each["target"], each["outcome"]) for each in found(node, kind="sign-in")] == [
            (None, "", "refused"),
            (None, "guest", "refused"),
            ("guest", "guest", "ok"),
            ("guest", "guest", "ok"),
        ]

        stranger = Client(node.home, node=f"http://{node.addresses['http']}", token=f"fct_00000000_x_{'0' * 64}")
        for _ in range(100):
            with pytest.raises(FreecloudError):
                stranger.delete(f"/v1/apps/{SECRET}")
        strangers = found(node, who="anonymous", kind="change")
        assert sum(each["count"] for each in strangers) == 100 and len(strangers) < 25

        before = found(node, limit=1000)
        assert SECRET not in str(before)
        wait_until("the terminal is exported", lambda: entry in exported(collector))
        passphrase, archive = {"FREECLOUD_BACKUP_PASSPHRASE": "a long passphrase for it"}, str(tmp_path / "a.fcbackup")
        run(replace(node, environment=node.environment | passphrase), "backup", "create", archive)
    with cluster(tmp_path / "new") as mesh:
        first, second = mesh.start(2)
        run(replace(first, environment=first.environment | passphrase), "backup", "restore", archive)
        wait_until("the other node has the old log", lambda: all(e in found(second, limit=1000) for e in before))


@pytest.mark.nightly
def test_a_recovery_is_recorded_and_a_new_node_gets_the_whole_log(tmp_path: Path) -> None:
    with cluster(tmp_path) as mesh:
        first, *others = mesh.start(3)
        mesh_id = first.status()["mesh"]["id"]
        for node in others:
            node.destroy()
        wait_until("the quorum is lost", lambda: not first.status()["quorum"]["has_quorum"], 120)
        wait_until("the recovery works", lambda: first.run("recover", "--yes", mesh_id).status == 0, 120)
        (recovery, *_) = found(first, search="/v1/recover")
        assert recovery["outcome"] == "ok"
        new = mesh.add()
        wait_until("the new node has the entry", lambda: recovery in found(new))
