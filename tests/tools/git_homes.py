"""An app in stored homes and archives that was deployed from a private repository, follows it and has a token."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.e2e.cluster import Daemon, wait_until
from tests.e2e.git_server import AUTHOR, TOKEN, GitServer, git_server
from tests.tools.backup_homes import run

GIT_LEVEL = 29

APP = "followed"
SUBJECT = "Add the first page"
SSH_URL = "git@git.example:team/followed.git"


@contextmanager
def with_git(node: Daemon, folder: Path) -> Iterator[GitServer]:
    """Run a Git server from which the node may fetch. An older version ignores the setting."""
    with git_server(folder / "repositories") as server:
        node.environment["FREECLOUD_LOCAL_GIT_HOSTS"] = server.host
        yield server


def use_git(node: Daemon, server: GitServer, *, with_key: bool) -> None:
    """Following is paused, because the server is gone afterwards. The app is stopped, to leave room for the others."""
    repository = server.repository(f"private/{APP}")
    repository.commit({"index.html": "from git"}, SUBJECT)
    assert node.run("git", "login", server.url, stdin=TOKEN).status == 0
    if with_key:
        run(node, "git", "key", SSH_URL)
    run(node, "deploy", repository.url, "--follow", "--every", "1h")
    wait_until("the result is recorded", lambda: _branch(node)["last"]["state"] == "deployed")
    run(node, "git", "pause", APP)
    run(node, "apps", "stop", APP)
    run(node, "auth", "tokens", "create", "--app", APP, "--expires", "3650d")


def check_git(node: Daemon, *, with_key: bool) -> None:
    app, branch = node.client.get(f"/v1/apps/{APP}"), _branch(node)
    assert app["commit_details"] == {"author": AUTHOR, "subject": SUBJECT, "repository": branch["url"]}
    assert (branch["branch"], branch["poll_s"], branch["paused"]) == ("main", 3600, "on request")
    assert branch["last"]["commit"] == app["commit"]
    assert [each["kind"] for each in node.client.get("/v1/git")["credentials"]] == ["token"] + ["key"] * with_key
    assert APP in [each.get("app") for each in node.client.get("/v1/tokens")["tokens"]]


def _branch(node: Daemon) -> dict:
    return node.client.get(f"/v1/apps/{APP}/follow")
