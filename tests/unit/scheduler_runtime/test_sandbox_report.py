"""Each cause of a missing sandbox or an open network is reported with its own cure.

`Machine` values stand in for the kernels and containers; the error texts are those of bubblewrap and `confine.py`.
"""

from __future__ import annotations

from dataclasses import asdict, replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest

from cli.commands.doctor import _daemon, _sandbox
from daemon.client import Client
from daemon.version import VERSION
from scheduler.runtimes.cgroups import ControlGroups
from scheduler.runtimes.sandbox import Sandbox, SandboxLevel
from scheduler.runtimes.sandbox_probe import (
    NEEDS_CAPABILITIES,
    NEEDS_CGROUPS,
    NEEDS_CHOWN,
    NEEDS_IDS,
    NEEDS_LANDLOCK,
    NEEDS_ROOT,
    NO_BUBBLEWRAP,
    SandboxProbeResult,
    probe_ladder,
)
from scheduler.runtimes.sandbox_report import Machine, SandboxReport, explain, has_owner_files, inspect_machine
from tests.unit.scheduler_runtime.launching import bare_sandbox

LAPTOP = Machine(
    kernel="6.18.2-generic",
    is_root=False,
    in_container=False,
    apparmor_restricts=False,
    switches_off=(),
    landlock_abi=7,
    can_filter_tcp=False,
    can_copy_descriptors=True,
    closed_folder="",
)
NO_NAMESPACE = "bwrap: Creating new namespace failed: Operation not permitted"
NO_UID_MAP = "bwrap: setting up uid map: Permission denied"
UBUNTU_24_04 = (
    (SandboxLevel.BUBBLEWRAP, NO_UID_MAP),
    (SandboxLevel.UID, NEEDS_ROOT),
    (SandboxLevel.LANDLOCK, NEEDS_LANDLOCK),
)


@pytest.mark.parametrize(
    ("level", "error", "facts", "reason", "cure"),
    [
        (SandboxLevel.BUBBLEWRAP, NO_BUBBLEWRAP, {}, "not installed", "install bubblewrap"),
        (SandboxLevel.BUBBLEWRAP, "bwrap: Unknown option --cap-add", {}, "too old", "upgrade bubblewrap"),
        (
            SandboxLevel.BUBBLEWRAP,
            "[Errno 1] Operation not permitted",
            {"is_root": True, "has_bwrap_profile": True},
            "bwrap-userns-restrict",
            "/etc/apparmor.d/disable/",
        ),
        (SandboxLevel.BUBBLEWRAP, NO_UID_MAP, {"apparmor_restricts": True}, "AppArmor", "apparmor_parser"),
        (
            SandboxLevel.BUBBLEWRAP,
            NO_NAMESPACE,
            {"in_container": True, "apparmor_restricts": True},
            "container",
            "outside",
        ),
        (
            SandboxLevel.BUBBLEWRAP,
            NO_NAMESPACE,
            {"switches_off": ("user.max_user_namespaces",)},
            "turned off",
            "sysctl -w user.",
        ),
        (
            SandboxLevel.UID,
            "the app's user cannot access /root/x: Permission denied",
            {"closed_folder": "/root"},
            "/root",
            "--home",
        ),
        (
            SandboxLevel.LANDLOCK,
            NEEDS_LANDLOCK,
            {"kernel": "6.8.0-45-generic", "landlock_abi": 4},
            "6.8.0",
            "upgrade the kernel",
        ),
        (SandboxLevel.LANDLOCK, NEEDS_LANDLOCK, {"landlock_abi": 0}, "disabled", "lsm="),
        (SandboxLevel.LANDLOCK, NEEDS_CGROUPS, {"is_root": True}, "cgroups", "other than root"),
        (SandboxLevel.BUBBLEWRAP, NEEDS_CGROUPS, {"is_root": True, "in_container": True}, "cgroups", "--user 1000"),
        (SandboxLevel.UID, NEEDS_ROOT, {"in_container": True}, "requires root", "leave out --user"),
        (SandboxLevel.UID, NEEDS_IDS, {}, "maps none", "/etc/subuid"),
        (SandboxLevel.UID, NEEDS_CAPABILITIES + "CHOWN, KILL", {}, "CHOWN, KILL", "--cap-add CHOWN --cap-add KILL"),
        (SandboxLevel.UID, NEEDS_CHOWN + "Operation not permitted", {}, "not permitted", "named volume"),
    ],
)
def test_a_level_that_fails_gets_its_cause_and_cure(
    level: SandboxLevel, error: str, facts: dict[str, Any], reason: str, cure: str
) -> None:
    report = explain(SandboxProbeResult(None, ((level, error),)), replace(LAPTOP, **facts))
    [problem] = report.problems
    assert (problem.part, reason in problem.reason, cure in problem.cure) == (level.value, True, True)
    summary, line = report.warnings()
    assert "runs no apps" in summary and "--unsandboxed" in summary
    assert ("install bubblewrap" in summary + line) is (error == NO_BUBBLEWRAP)


@pytest.mark.parametrize(
    ("error", "facts", "reason", "cure"),
    [
        ("Invalid argument", {"kernel": "5.4.0"}, "Linux 5.9", "upgrade the kernel"),
        ("Invalid argument", {"can_copy_descriptors": False}, "CAP_SYS_PTRACE", "--cap-add SYS_PTRACE"),
        ("Operation not permitted", {"landlock_abi": 0}, "CAP_NET_ADMIN or Landlock", "lsm="),
        ("cannot enable seccomp notifications: Device or resource busy", {}, "already intercepts", "outside"),
        (
            "cannot enable seccomp notifications: Device or resource busy",
            {"kernel": "6.6.87.2-microsoft-standard-WSL2"},
            "mirrored networking",
            "networkingMode=nat",
        ),
        ("something new", {}, "something new", ""),
    ],
)
def test_an_open_network_gets_its_cause_and_cure(error: str, facts: dict[str, Any], reason: str, cure: str) -> None:
    probed = SandboxProbeResult(
        replace(bare_sandbox(), rung=SandboxLevel.LANDLOCK), ((SandboxLevel.BUBBLEWRAP, NO_BUBBLEWRAP),), error
    )
    [warning] = explain(probed, replace(LAPTOP, **facts)).warnings()
    assert warning.startswith("apps on this node can connect to services on this machine: ")
    assert reason in warning and cure in warning


def test_a_weaker_level_that_works_is_logged_but_is_no_warning() -> None:
    sandbox = replace(bare_sandbox(), rung=SandboxLevel.LANDLOCK, brokered=True)
    report = explain(SandboxProbeResult(sandbox, UBUNTU_24_04[:2]), replace(LAPTOP, apparmor_restricts=True))
    [line] = report.log_lines()
    assert (report.warnings(), "AppArmor" in line) == ([], True)
    assert doctor("landlock", report)[1] == (True, f"note: {line}")


def test_an_unsandboxed_node_is_not_said_to_run_no_apps() -> None:
    summary, setting = explain(SandboxProbeResult(bare_sandbox(), ()), LAPTOP, only=SandboxLevel.NONE).warnings()
    assert "apps have full access" in summary
    assert "`sandbox` setting is none" in setting


def doctor(sandbox: str, report: SandboxReport) -> list[tuple[bool, str]]:
    """Return doctor's findings about the sandbox, for a stand-in daemon with this report."""
    node = {"name": "n1", "version": VERSION, "sandbox": sandbox, "trusted": True}
    node["sandbox_problems"] = [asdict(problem) for problem in report.problems]
    answers = {
        "/v1/status": {"node": node, "quorum": {"has_quorum": True}, "warnings": report.warnings()},
        "/v1/nodes": {"nodes": []},
        "/v1/ingress": {"redirect_loops": []},
        "/v1/replication/support": {"steps": [], "needed_by": []},
        "/v1/certificate": {"source": "none", "expires_at": None, "warnings": []},
    }
    client = SimpleNamespace(get=answers.__getitem__, call=lambda *_, timeout: {"available": True, "steps": []})
    findings = _daemon(cast(Client, client), here=False)
    lines = [(finding["ok"], f"{finding['text']} {finding['hint']}".strip()) for finding in findings]
    return [(ok, line) for ok, line in lines if "sandbox" in line]


def test_doctor_lists_each_level_once_when_no_sandbox_works() -> None:
    machine = replace(LAPTOP, kernel="6.8.0", landlock_abi=4, apparmor_restricts=True)
    findings = doctor("none", explain(SandboxProbeResult(None, UBUNTU_24_04), machine))
    expected = ("causes below", "apparmor_parser", "as root", "upgrade the kernel")
    assert [(ok, word in line) for (ok, line), word in zip(findings, expected, strict=True)] == [(False, True)] * 4


async def test_the_error_of_an_installed_bubblewrap_is_reported(home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    double = home / "bwrap"
    double.write_text("#!/bin/sh\necho 'bwrap: Unknown option --unshare-cgroup-try' >&2; exit 1\n")
    double.chmod(0o755)
    monkeypatch.setenv("PATH", str(home))
    probed = await probe_ladder(home / "apps", seed="test", only=SandboxLevel.BUBBLEWRAP)
    problem, setting = explain(probed, inspect_machine(home), only=SandboxLevel.BUBBLEWRAP).problems
    assert problem.reason == "the installed bubblewrap is too old (bwrap: Unknown option --unshare-cgroup-try)"
    assert "setting is bubblewrap" in setting.reason


def test_doctor_notes_missing_cgroups_without_a_warning() -> None:
    groups = ControlGroups((), reason="it was started from a shell", cure="install the service")
    sandbox = replace(bare_sandbox(), rung=SandboxLevel.BUBBLEWRAP, brokered=True, copies_sockets=True)
    report = explain(SandboxProbeResult(sandbox, ()), LAPTOP, groups=groups)
    assert (report.warnings(), report.log_lines()) == ([], [])
    node = {"sandbox": "bubblewrap", "sandbox_problems": [asdict(problem) for problem in report.problems]}
    text = "note: apps have no cgroup limits on memory, pids, cpu: it was started from a shell; install the service"
    assert list(_sandbox(node))[1:] == [{"ok": True, "text": text, "hint": ""}]


@pytest.mark.parametrize(("own_mounts", "cure"), [(False, "install bubblewrap"), (True, "ptrace_scope=1")])
def test_doctor_notes_why_a_node_runs_no_apps_with_uses(own_mounts: bool, cure: str) -> None:
    sandbox = replace(bare_sandbox(), rung=SandboxLevel.LANDLOCK, brokered=True, own_mounts=own_mounts)
    report = explain(SandboxProbeResult(sandbox, ()), LAPTOP)
    assert (report.warnings(), report.log_lines()) == ([], [])
    _, note = _sandbox({"sandbox": "landlock", "sandbox_problems": [asdict(problem) for problem in report.problems]})
    assert note["ok"]
    assert note["text"].startswith(f"note: this node runs no apps with `uses`: {sandbox.why_no_services}")
    assert cure in note["text"]


@pytest.mark.parametrize(
    ("is_container", "mounted", "expected"),
    [(True, "/run/join", False), (True, "/data/node/apps", False), (True, "/srv/media", True), (False, "/run", True)],
)
def test_only_a_container_without_further_mounts_has_no_files_of_the_owner(
    is_container: bool, mounted: str, expected: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    places = ("/", "/proc", "/dev/shm", "/etc/hosts", "/data", mounted)
    table = "".join(f"30 20 0:1 / {place} rw - ext4 /dev/sda rw\n" for place in places).encode()
    monkeypatch.setattr("scheduler.runtimes.sandbox_report.read_file", lambda path: table)
    monkeypatch.setattr("scheduler.runtimes.sandbox_report.is_app_container", lambda: is_container)
    assert has_owner_files(Path("/data/node")) is expected


@pytest.mark.parametrize(
    ("options", "takes_apps"),
    [
        ({}, False),
        ({"only": SandboxLevel.BUBBLEWRAP}, True),
        ({"unsandboxed": True}, True),
        ({"is_container": True}, True),
    ],
)
async def test_an_open_network_needs_consent_outside_a_container(
    options: dict, takes_apps: bool, home: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def only_open(rung: SandboxLevel, *_: object, **__: object) -> tuple[Sandbox, str]:
        return replace(bare_sandbox(), rung=rung), "cannot enable seccomp notifications: Invalid argument"

    monkeypatch.setattr("scheduler.runtimes.sandbox_probe.probe_rung", only_open)
    probed = await probe_ladder(home / "apps", seed="test", **options)
    assert probed.rung == ("bubblewrap, open network" if takes_apps else "none")
    if not takes_apps:
        line = explain(probed, replace(LAPTOP, kernel="5.4.0")).warnings()[1]
        assert "apps could connect to services on this machine: blocking that needs Linux 5.9" in line
        assert "upgrade the kernel, or accept that with FREECLOUD_SANDBOX=bubblewrap" in line
