"""`freecloud auth login --mesh` at a node's own API, and the commands that then select the mesh."""

from __future__ import annotations

import json
import os
from pathlib import Path

from tests.e2e.accounts import PASSWORD, add_user, code_of, sign_in
from tests.e2e.cluster import Done, cluster, freecloud, wait_until
from tests.e2e.signing_client import origin_of, request
from tests.e2e.terminal import in_terminal
from tests.tools.schema_check import misfits_printed

TLS = ("--http", "0.0.0.0:0")


def test_one_sign_in_outlives_its_node_and_is_used_only_when_selected(tmp_path: Path) -> None:
    laptop = {"XDG_CONFIG_HOME": str(tmp_path / "config"), "XDG_DATA_HOME": str(tmp_path / "data")}

    def run(*words: str, stdin: str = "", **variables: str) -> Done:
        return freecloud(*words, stdin=stdin, extra=laptop | variables)

    with cluster(tmp_path) as mesh:
        first, second, third = mesh.start(3, *TLS)
        link = first.client.post("/v1/users", {"name": "ada", "scope": "admin"})["url"].partition("#welcome=")[2]
        first.client.post("/v1/sign-in/password", {"link": link, "password": PASSWORD})
        url = f"https://127.0.0.1:{first.addresses['http'].rpartition(':')[2]}"
        login = ("auth", "login", "--mesh", url, "--name", "home", "--user", "ada", "--password-stdin", "--node-id")
        assert "cannot trust" in run(*login, second.status()["node"]["id"], stdin=PASSWORD).err
        done = run(*login, first.status()["node"]["id"], "--json", stdin=PASSWORD + "\r\n")
        assert done.status == 0, done.err
        assert len(done.json["addresses"]) == 3
        assert not misfits_printed("auth login --mesh", done.out)
        assert not misfits_printed("auth meshes", run("auth", "meshes", "--json").out)
        assert not misfits_printed("auth status --mesh", run("auth", "status", "--mesh", "home", "--json").out)
        assert run("auth", "login", "--mesh", "home", "--password-stdin", stdin=PASSWORD).status == 0
        assert first.client.get("/v1/users")["users"][0]["sessions"] == 1
        saved = tmp_path / "config" / "freecloud" / "meshes" / "home.json"
        assert saved.stat().st_mode & 0o777 == 0o600
        session = json.loads(saved.read_text())["token"].split("_")[1]

        assert "no daemon is running" in run("status").err
        local = run("status", "--json", FREECLOUD_MESH="home", FREECLOUD_HOME=str(third.home))
        assert local.json["node"]["name"] == third.name

        assert second.run("storage", "mb", "old").status == 0
        first.kill_daemon()
        wait_until("the others take writes", lambda: second.run("secrets", "set", "A", stdin="b").status == 0)
        wait_until("also the third", lambda: third.run("secrets", "set", "A", stdin="b").status == 0)
        done = run("storage", "rb", "old", "--mesh", "home")
        assert done.status == 0, done.err
        assert done.err.startswith(f"acting on mesh home ({url})")
        assert json.loads(saved.read_text())["endpoints"][0]["url"] != url
        (photo := tmp_path / "photo").write_bytes(content := os.urandom(3 << 20))
        done = run("storage", "upload", str(photo), "--mesh", "home")
        assert done.status == 0, done.err
        assert b"".join(third.client.content("GET", "/v1/buckets/files/photo")) == content

        done = run("auth", "logout", "--mesh", "home", "--json")
        assert done.json["session_ended"], done.err
        assert not misfits_printed("auth logout --mesh", done.out)
        assert not saved.exists()
        wait_until(
            "the session is gone",
            lambda: session not in [each["id"] for each in second.client.get("/v1/tokens")["tokens"]],
        )


def test_the_code_is_asked_for_in_a_terminal(tmp_path: Path) -> None:
    laptop = {"XDG_CONFIG_HOME": str(tmp_path / "config")}
    with cluster(tmp_path) as mesh:
        (node,) = mesh.start(1)
        add_user(node, "ada", scope="read")
        token = sign_in(node, "ada").json["token"]
        key = request(node, "GET", "/v1/account/totp-key", token=token).json["key"]
        wanted = {"password": PASSWORD, "key": key, "code": code_of(key)}
        assert request(node, "POST", "/v1/account/totp", wanted, token=token).status == 200
        login = ("auth", "login", "--mesh", origin_of(node), "--user", "ada", "--password-stdin")
        assert "needs --code" in freecloud(*login, stdin=PASSWORD, extra=laptop).err
        shown = in_terminal(*login, environment=laptop, typed=f"{PASSWORD}\n{code_of(key, 1)}\n")
        assert shown.status == 0, shown.raw
        assert "Code from the authenticator app:" in shown.raw
