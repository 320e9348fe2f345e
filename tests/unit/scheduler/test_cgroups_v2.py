"""Cgroups v2 on a fake tree, with a double of systemd. tests/acceptance/test_systemd.py uses the real ones."""

from __future__ import annotations

import os
import shutil
from pathlib import Path

import pytest

from scheduler.runtimes import cgroups, cgroups_v2
from scheduler.runtimes.cgroups import ControlGroups, find_control_groups
from scheduler.runtimes.runtime import ResourceLimits

LIMITS = ResourceLimits(cpu=0.5, memory_bytes=64 << 20, disk_bytes=1 << 20)
SERVICE = "system.slice/freecloud.service"
APPS = "system.slice/freecloud-apps-seed.service"


class Tree:
    """A directory in place of /sys/fs/cgroup."""

    def __init__(self, folder: Path) -> None:
        self.proc, self.mount = folder, folder / "fs"
        self.controllers = "cpuset cpu io memory pids"
        self.properties = {"MainPID": str(os.getpid()), "Delegate": "no", "KillMode": "process"}
        self.started: list[tuple[str, bool]] = []
        self._own = self.mount

    def add(self, path: str, *members: int) -> Path:
        group = self.mount / path
        group.mkdir(parents=True, exist_ok=True)
        (group / "cgroup.controllers").write_text(self.controllers)
        (group / "cgroup.procs").write_text("".join(f"{pid}\n" for pid in members))
        (group / "cgroup.type").write_text("domain")
        return group

    def find(self, own: str, *others: int) -> ControlGroups:
        self.add("")
        self._own = self.add(own, os.getpid(), *others)
        (self.proc / "cgroup").write_text(f"0::/{own}\n")
        (self.proc / "mountinfo").write_text(f"30 20 0:26 / {self.mount} rw - cgroup2 cgroup2 rw\n")
        return find_control_groups("seed", self.proc)

    def systemd(self, program: str, *words: str, user: bool) -> str:
        if program == "systemd-run":
            name = words[0].removeprefix("--unit=")
            self.started.append((name, user))
            self.add(str(self._own.with_name(name)))
        return "".join(f"{name}={value}\n" for name, value in self.properties.items())

    def delegating(self) -> set[str]:
        return {str(path.parent.relative_to(self.mount)) for path in self.mount.rglob("cgroup.subtree_control")}


@pytest.fixture
def tree(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Tree:
    made = Tree(tmp_path)
    monkeypatch.setattr(cgroups, "UNIFIED_MOUNT", made.mount)
    monkeypatch.setattr(cgroups_v2, "BOOTED", tmp_path)
    monkeypatch.setattr(cgroups_v2, "run_systemd", made.systemd)
    monkeypatch.setattr(os, "getuid", lambda: 0)
    return made


def written(groups: ControlGroups) -> dict[str, str]:
    (folder,) = groups.prepare("web-1", LIMITS)
    return {path.name: path.read_text() for path in Path(folder).iterdir()}


@pytest.mark.parametrize("delegate", ["yes", "no"])
def test_apps_of_a_service_get_their_own_unit_and_the_daemons_is_left_alone(tree: Tree, delegate: str) -> None:
    tree.properties["Delegate"] = delegate
    groups = tree.find(SERVICE, 4242)  # a shim from before the restart
    assert written(groups) == {"memory.max": str(64 << 20), "pids.max": str(LIMITS.pids), "cpu.weight": "50"}
    assert tree.delegating() == {APPS, f"{APPS}/freecloud-seed"}
    assert (groups.reason, tree.started) == ("", [("freecloud-apps-seed.service", False)])


def test_swap_is_turned_off_where_the_kernel_accounts_for_it(tree: Tree) -> None:
    groups = tree.find(SERVICE)
    (folder,) = groups.prepare("web-1", LIMITS)
    Path(folder, "memory.swap.max").write_text("max")
    assert written(groups)["memory.swap.max"] == "0"


def test_the_unit_is_started_again_after_somebody_stopped_it(tree: Tree) -> None:
    groups = tree.find(SERVICE)
    shutil.rmtree(tree.mount / APPS)
    assert "memory.max" in written(groups)
    assert len(tree.started) == 2


def test_without_the_memory_controller_the_other_limits_apply(tree: Tree) -> None:
    tree.controllers = "cpuset cpu io pids"
    groups = tree.find(SERVICE)
    assert written(groups).keys() == {"pids.max", "cpu.weight"}
    assert (tree.mount / APPS / "cgroup.subtree_control").read_text() == "+pids +cpu"
    assert groups.missing() == ["memory"]
    assert "cgroup_enable=memory" in groups.cure


def test_a_user_service_asks_its_own_manager(tree: Tree, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(os, "getuid", lambda: 1000)
    assert not tree.find("user.slice/user-1000.slice/user@1000.service/app.slice/node@a.service").missing()
    assert tree.started == [("freecloud-apps-seed-node-a.service", True)]


@pytest.mark.parametrize(
    ("own", "others"),
    [("user.slice/session-1.scope", [1]), ("user.slice/session-1.scope", []), ("system.slice/cron.service", [1])],
)
def test_from_a_shell_nothing_is_touched(tree: Tree, own: str, others: list[int]) -> None:
    del tree.properties["MainPID"]
    groups = tree.find(own, *others)
    assert (groups.roots, tree.delegating(), tree.started) == ((), set(), [])
    assert "freecloud service install" in groups.cure


@pytest.mark.parametrize(
    ("delegate", "kill_mode", "subgroup", "has_groups"),
    [
        ("no", "mixed", "", False),
        ("yes", "process", "", False),
        ("yes", "mixed", "", True),
        ("yes", "process", "/d", True),
    ],
)
def test_a_system_unit_with_a_user_gets_groups_only_if_it_can_still_restart(
    tree: Tree, monkeypatch: pytest.MonkeyPatch, delegate: str, kill_mode: str, subgroup: str, has_groups: bool
) -> None:
    monkeypatch.setattr(os, "getuid", lambda: 1000)
    tree.properties |= {"Delegate": delegate, "KillMode": kill_mode}
    tree.add(SERVICE)
    assert tree.find(SERVICE + subgroup).controls("memory") == has_groups
    assert tree.delegating() == ({SERVICE, f"{SERVICE}/freecloud-seed"} if has_groups else set())


def test_without_systemd_the_daemon_moves_to_a_leaf_once(tree: Tree, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cgroups_v2, "BOOTED", tree.proc / "absent")
    assert "other processes" in tree.find("box", 1).reason
    first = tree.find("box")
    assert (tree.mount / "box/freecloud-daemon/cgroup.procs").read_text() == str(os.getpid())
    assert tree.find("box/freecloud-daemon").roots == first.roots != ()
