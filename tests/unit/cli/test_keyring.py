"""A remembered mesh's token is in the keyring, where there is one."""

import json
import os
import shutil
import subprocess
import sys
import time

import pytest

from cli.main import main
from cli.meshes import store
from cli.meshes.client import MeshClient
from cli.meshes.store import Endpoint, Mesh
from tests.unit.cli.test_meshes import TOKEN, laptop  # noqa: F401 - a fixture

URL = "http://127.0.0.1:1"
LOGIN = ["auth", "login", "--mesh", URL, "--name", "home", "--user", "ada", "--password-stdin"]
LIST = ["nodes", "list", "--json", "--mesh", "home"]

SECRET_TOOL = """#!/bin/sh
cd "$(dirname "$0")/entries" || exit 1
for account; do :; done
case $1 in store) cat > "$account" ;; lookup) cat "$account" ;; clear) rm -f "$account" ;; esac
"""

SESSION = """
printf password | gnome-keyring-daemon --unlock --components=secrets >/dev/null
load='from cli.meshes import store; m = store.load("home")'
"$0" -c "$load; m.keyring_account = store.keyring_account_for(m); store.save(m)" &&
"$0" -c "$load; print(store.session_token(m))"
"""


@pytest.fixture
def entries(tmp_path, monkeypatch):
    """The folder of a keyring's double, which is locked while the folder is missing."""
    (tmp_path / "secret-tool").write_text(SECRET_TOOL)
    (tmp_path / "secret-tool").chmod(0o755)
    (tmp_path / "entries").mkdir()
    monkeypatch.setenv("PATH", f"{tmp_path}{os.pathsep}{os.environ['PATH']}")
    return tmp_path / "entries"


@pytest.fixture
def sent(monkeypatch):
    """The tokens of the requests to a mesh that accepts them all."""
    tokens = []

    def call(client, *request, **options):
        tokens.append(client._token)
        return {"user": "ada", "token": TOKEN, "expires_at": "later", "device": "d", "nodes": []}

    monkeypatch.setattr(MeshClient, "call", call)
    monkeypatch.setattr("cli.meshes.login._password", lambda options: "password")
    return tokens


def save_as_released():
    store.save(Mesh("home", URL, [Endpoint(URL)], token=TOKEN, learned_at=time.time()))
    fields = json.loads(store.path_of("home").read_text())
    store.path_of("home").write_text(json.dumps({key: value for key, value in fields.items() if "keyring" not in key}))


def is_in_file():
    return TOKEN in store.path_of("home").read_text()


def test_each_session_has_one_entry_until_it_ends(entries, sent):
    for _ in range(2):
        assert main(LOGIN) == 0
        assert not is_in_file() and [each.read_text() for each in entries.iterdir()] == [TOKEN]
    assert main(LIST) == 0 and sent[-1] == TOKEN and store.load("home").learned_at
    assert main(["auth", "logout", "--mesh", "home"]) == 0 and not list(entries.iterdir())


def test_a_token_stays_in_its_file_for_cron_until_the_next_sign_in(entries, sent):
    save_as_released()
    assert main(LIST) == 0 and sent == [TOKEN] and is_in_file()
    assert main(LOGIN) == 0 and not is_in_file()


def test_a_token_goes_to_its_file_if_the_keyring_is_locked(entries, sent):
    entries.rmdir()
    assert main(LOGIN) == main(LIST) == 0 and is_in_file()


def test_a_keyring_out_of_reach_is_explained_and_can_be_avoided(entries, sent, capsys, monkeypatch):
    assert main(LOGIN) == 0
    entries.rename(away := entries.with_name("away"))
    assert main(["auth", "meshes"]) == 0
    assert main(LIST) == 2 and "cron or SSH" in capsys.readouterr().err
    with monkeypatch.context() as patch:
        patch.setenv("FREECLOUD_TOKEN", TOKEN.replace("secret", "other"))
        assert main(LIST) == 0 and sent[-1] == TOKEN.replace("secret", "other")
    assert main([*LOGIN, "--no-keyring"]) == 0 and "may stay valid" in capsys.readouterr().err
    away.rename(entries)
    assert main(LOGIN) == main(LIST) == 0 and is_in_file()


@pytest.mark.integration
def test_a_real_keyring_keeps_a_token(tmp_path):
    for tool in ("dbus-run-session", "gnome-keyring-daemon", "secret-tool"):
        if shutil.which(tool) is None:
            pytest.skip(f"needs {tool}")
    save_as_released()
    own = dict.fromkeys(("HOME", "XDG_RUNTIME_DIR", "XDG_DATA_HOME", "XDG_CONFIG_HOME"), str(tmp_path))
    words = ["dbus-run-session", "--", "sh", "-c", SESSION, sys.executable]
    done = subprocess.run(words, env={"PATH": os.environ["PATH"], **own}, capture_output=True, text=True, timeout=120)
    assert done.stdout.split() == [TOKEN] and not is_in_file(), done.stderr
