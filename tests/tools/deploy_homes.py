"""An app in stored homes and archives that has a `stop` block, and a pending value from a failed deploy."""

from __future__ import annotations

from pathlib import Path

from tests.e2e.cluster import Daemon, wait_until
from tests.tools.backup_homes import run

PENDING_LEVEL = 22

APP = "staged"
MANIFEST = f'name: {APP}\nruntime: static\nbuild: test "$WORD" != wrong && echo "$WORD" > index.html\n'
STOP = "stop: {grace: 7s}\n"


def deploy_word(node: Daemon, folder: Path, word: str, more_keys: str = "") -> str:
    """Deploy a site that shows the word, and return the command's messages. The word "wrong" fails the build."""
    (app := folder / APP).mkdir(exist_ok=True)
    (app / "app.yaml").write_text(MANIFEST + more_keys)
    (app / ".env").write_text(f"WORD={word}")
    done = node.run("deploy", str(app), "--env-file", str(app / ".env"))
    assert done.status == int(word == "wrong"), done.err
    return done.err


def use_pending_secrets(node: Daemon, folder: Path) -> None:
    for word in ("right", "wrong"):
        deploy_word(node, folder, word, STOP)


def check_pending_secrets(node: Daemon) -> None:
    wait_until("the stable release has its own value", lambda: node.get(APP)[2] == b"right\n")
    assert run(node, "apps", "exec", APP, "--", "printenv", "WORD") == "right\n"
    own = [each for each in node.client.get("/v1/secrets")["app_secrets"] if each["app"] == APP]
    assert [(each["name"], each["pending"]) for each in own] == [("WORD", True)]
