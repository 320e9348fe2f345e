"""Where the token for a node elsewhere comes from; the keyring is a real one, of this test's own."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import time
from pathlib import Path

import pytest

from cli.completion import ANSWER_S, candidates
from cli.credentials import token_for
from mesh.errors import UsageError

NODE = "https://node.example:6780"
NEEDED = ("dbus-run-session", "gnome-keyring-daemon", "secret-tool")

SESSION = f"""
printf password | gnome-keyring-daemon --unlock --components=secrets >/dev/null
printf fct_kept | secret-tool store --label=freecloud service freecloud node {NODE}
"$0" -c 'from cli.credentials import token_for; print(token_for("{NODE}", 30))'
FREECLOUD_TOKEN=fct_set "$0" -c 'from cli.credentials import token_for; print(token_for("{NODE}", 30))'
"$0" -c 'from cli.credentials import token_for; token_for("https://other.example", 30)' 2>&1 | tail -n 1
"""


def test_a_file_is_read_and_a_missing_one_is_named(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("FREECLOUD_TOKEN", raising=False)
    path = tmp_path / "token"
    monkeypatch.setenv("FREECLOUD_TOKEN_FILE", str(path))
    with pytest.raises(UsageError, match="cannot read"):
        token_for(NODE, 1)
    path.write_text("fct_file\n")
    assert token_for(NODE, 1) == "fct_file"


def test_whoever_presses_tab_does_not_wait_for_a_locked_keyring(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in ("secret-tool", "security"):
        (tmp_path / name).write_text("#!/bin/sh\nexec sleep 30\n")
        (tmp_path / name).chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}{os.pathsep}{os.environ['PATH']}")
    monkeypatch.setenv("FREECLOUD_NODE", NODE)
    monkeypatch.delenv("FREECLOUD_TOKEN", raising=False)
    monkeypatch.delenv("FREECLOUD_TOKEN_FILE", raising=False)
    began = time.monotonic()
    assert "--json" in candidates(["apps", "show"])
    assert time.monotonic() - began < 5 * ANSWER_S


@pytest.mark.integration
def test_the_keyring_is_asked_when_nothing_is_set(tmp_path: Path) -> None:
    if missing := [tool for tool in NEEDED if shutil.which(tool) is None]:
        pytest.skip(f"needs {missing[0]}")
    own = {"HOME": str(tmp_path), "XDG_RUNTIME_DIR": str(tmp_path), "XDG_DATA_HOME": str(tmp_path / "data")}
    done = subprocess.run(
        ["dbus-run-session", "--", "sh", "-c", SESSION, sys.executable],
        env={"PATH": os.environ["PATH"], **own},
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    kept, given, none = done.stdout.splitlines()
    assert (kept, given) == ("fct_kept", "fct_set"), done.stderr
    assert "needs an API token" in none
