"""An app, secret or token is never confused with another whose name starts the same way (attack 10)."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.e2e.cluster import Daemon, wait_until

MANIFEST = """\
name: {name}
source: {source}
command: echo I am {name}; exec python3 -m http.server $PORT
replicas: 2
"""


def deploy(node: Daemon, name: str, folder: Path) -> None:
    source = folder / name
    source.mkdir()
    (source / "index.html").write_text(name)
    manifest = folder / f"{name}.yaml"
    manifest.write_text(MANIFEST.format(name=name, source=f"./{name}"))
    done = node.run("deploy", "--manifest", str(manifest))
    assert done.status == 0, done.err


@pytest.mark.nightly
def test_an_app_has_nothing_of_one_whose_name_begins_alike(node: Daemon, tmp_path: Path) -> None:
    """The replicas of `web` are called web-1 and web-2, and so is the other app."""
    for name in ("web", "web-1"):
        deploy(node, name, tmp_path)
    for name in ("web", "web-1"):
        assert node.get(name)[2] == name.encode()
        said = {line["text"] for line in node.client.lines("GET", f"/v1/apps/{name}/logs") if "I am" in line["text"]}
        assert said == {f"I am {name}"}
    for name in ("we", "web-", "web-1-1", "WEB*"):
        assert node.get(name)[0] in (400, 404)
        assert node.run("apps", "remove", name).status in (2, 3)
    assert node.run("apps", "remove", "web").status == 0
    wait_until("the one is gone", lambda: node.get("web")[0] == 404)
    assert node.get("web-1")[2] == b"web-1"
    assert [app["name"] for app in node.client.get("/v1/apps")["apps"]] == ["web-1"]


def test_a_secret_and_a_token_go_alone(node: Daemon) -> None:
    for name in ("KEY", "KEY_2"):
        assert node.run("secrets", "set", name, stdin="x").status == 0
    for name in ("ci", "ci-2"):
        assert node.run("auth", "tokens", "create", name, "--scope", "read").status == 0
    for words in (["secrets", "rm", "KE"], ["secrets", "rm", "KEY_"], ["auth", "tokens", "revoke", "c"]):
        assert node.run(*words).status == 3
    assert node.run("secrets", "rm", "KEY").status == 0
    assert node.run("auth", "tokens", "revoke", "ci").status == 0
    assert [secret["name"] for secret in node.client.get("/v1/secrets")["secrets"]] == ["KEY_2"]
    assert [token["name"] for token in node.client.get("/v1/tokens")["tokens"]] == ["ci-2"]
