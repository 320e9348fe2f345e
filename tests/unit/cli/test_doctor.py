"""What the doctor finds on this machine, by itself."""

from __future__ import annotations

import socket
import subprocess
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest

from cli.commands.doctor import LACKS, _closed, _daemon, _home, _port
from cli.commands.up import _make_private_if_new
from daemon.client import Client
from daemon.config.home import Home
from scheduler.runtimes.sandbox import SandboxLevel


def test_a_home_that_others_can_read_is_told_with_what_to_do(tmp_path: Path) -> None:
    home = Home(tmp_path / "home")
    home.prepare()
    assert _closed(home.root)["ok"]
    assert all(finding["ok"] for finding in _home(home.root))
    home.identity.chmod(0o755)
    finding = _closed(home.root)
    assert not finding["ok"]
    assert "identity" in finding["text"]
    assert finding["hint"] == f"chmod go-rwx {home.identity}"
    assert not next(_home(tmp_path / "nowhere"))["ok"]


def test_the_advice_fixes_the_finding_and_leaves_apps_their_files(tmp_path: Path) -> None:
    home = Home(tmp_path / "a $b")
    home.prepare()
    config = home.root / "venvs" / "one" / "pyvenv.cfg"
    config.parent.mkdir(parents=True)
    config.touch()
    needed = {home.root: 0o711, home.apps: 0o711, home.root / "venvs": 0o711, config.parent: 0o755, config: 0o644}
    for name in ("checkouts", "postgres", "volumes"):
        (home.root / name).mkdir(exist_ok=True)
        needed[home.root / name] = 0o711
    for path, mode in needed.items():
        path.chmod(mode)
    assert _closed(home.root)["ok"]
    subprocess.run(["chmod", "-R", "go+rX", home.root], check=True)
    subprocess.run(["sh", "-c", _closed(home.root)["hint"]], check=True)
    assert _closed(home.root)["ok"]
    assert {path: path.stat().st_mode & 0o777 for path in needed} == needed


def test_up_makes_an_empty_directory_private_and_leaves_a_used_one_alone(tmp_path: Path) -> None:
    tmp_path.chmod(0o755)
    _make_private_if_new(tmp_path)
    assert _closed(tmp_path)["ok"]
    (tmp_path / "notes.txt").touch()
    tmp_path.chmod(0o755)
    _make_private_if_new(tmp_path)
    assert tmp_path.stat().st_mode & 0o777 == 0o755


def test_a_port_is_tried_and_how_far_it_reaches_is_told() -> None:
    with socket.socket() as listener:
        listener.bind(("127.0.0.1", 0))
        address = f"127.0.0.1:{listener.getsockname()[1]}"
        closed = _port("mesh", address)
        assert (closed["ok"], "firewall" in closed["hint"]) == (False, True)
        listener.listen()
        assert _port("mesh", address)["text"].endswith("from this machine only")
        assert _port("mesh", f"0.0.0.0:{listener.getsockname()[1]}")["text"].endswith("is reachable")


def test_every_rung_of_the_ladder_is_told_with_what_it_lacks() -> None:
    assert set(LACKS) == {rung.value for rung in SandboxLevel}


def test_what_a_rung_lacks_is_told_on_an_open_network_too() -> None:
    answers: dict[str, Any] = {
        "/v1/status": {
            "node": {
                "name": "n1",
                "version": "1",
                "sandbox": "landlock, open network",
                "sandbox_problems": [],
                "trusted": True,
            },
            "quorum": {"has_quorum": True},
            "warnings": [],
        },
        "/v1/nodes": {"nodes": []},
        "/v1/ingress": {"redirect_loops": []},
        "/v1/certificate": {"expires_at": None, "warnings": []},
    }
    findings = _daemon(cast(Client, SimpleNamespace(get=answers.__getitem__)), here=False)
    assert any(LACKS["landlock"] in finding["text"] for finding in findings)


def test_replication_after_a_join_is_a_note_and_refused_uploads_are_a_problem(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("cli.commands.doctor.node_findings", lambda client: ())
    monkeypatch.setattr("cli.commands.doctor.replication_findings", lambda client: ())
    warnings = ["older files may have only one copy until replication finishes", "uploads are refused"]
    node = {"name": "n1", "version": "1", "sandbox": "landlock", "sandbox_problems": [], "trusted": True}
    answers: dict[str, Any] = {
        "/v1/status": {"node": node, "quorum": {"has_quorum": True}, "warnings": warnings},
        "/v1/nodes": {"nodes": []},
        "/v1/ingress": {"redirect_loops": []},
        "/v1/certificate": {"expires_at": None, "warnings": []},
    }
    *_, note, problem = _daemon(cast(Client, SimpleNamespace(get=answers.__getitem__)), here=False)
    assert (note["ok"], note["text"], problem["ok"]) == (True, f"note: {warnings[0]}", False)
