"""The parts of `freecloud upgrade` that need no daemon."""

from __future__ import annotations

import json
import subprocess
import sys
import zipfile
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from cli.service import unit
from cli.ssh.remote import launchers, switch
from cli.ssh.remote.checks import stop_check
from cli.upgrade import full_restart
from cli.upgrade.source import LEVELS_MODULE, normal_forms, read_source
from daemon.cluster import level_hold
from daemon.version import FEATURE_LEVEL
from mesh.errors import RefusedError, UsageError

FILES = {
    "freecloud-1.0.dist-info/METADATA": 'Name: freecloud\nRequires-Dist: a<2,>=1\nRequires-Dist: b; extra == "arrow"\n',
    "daemon/__init__.py": "",
    "daemon/version.py": 'VERSION = "1.0"\nFEATURE_LEVEL = 40\n',
    LEVELS_MODULE: "MINIMUM_LEVEL = 39\n",
}


def wheel_of(path: Path, files: dict[str, str | None]) -> Path:
    with zipfile.ZipFile(path, "w") as wheel:
        for name, text in files.items():
            if text is not None:
                wheel.writestr(name, text)
    return path


def test_two_builds_of_one_version_are_different_releases(tmp_path: Path) -> None:
    first = read_source(wheel_of(tmp_path / "first (1).whl", FILES), tmp_path)
    second = read_source(wheel_of(tmp_path / "second.whl", FILES | {"daemon/__init__.py": "fixed"}), tmp_path)
    assert (first.version, first.level, first.packages, first.arrow) == ("1.0", 40, ("daemon",), ("b",))
    assert normal_forms(first.requirements) == normal_forms(["A >=1, <2"]) != normal_forms(["a>=1,<3"])
    assert first.minimum_level == 39
    assert first.release != second.release


@pytest.mark.parametrize(
    ("changes", "cause"),
    [
        ({LEVELS_MODULE: None}, "older than this command"),
        ({LEVELS_MODULE: ""}, "does not name a minimum feature level"),
        ({"freecloud-1.0.dist-info/METADATA": None}, "not a wheel of freecloud"),
        ({"daemon/version.py": None}, "incomplete"),
        ({"daemon/version.py": 'VERSION = "../x"\nFEATURE_LEVEL = 40\n'}, "does not name a version"),
    ],
)
def test_an_unusable_wheel_is_refused(tmp_path: Path, changes: dict[str, str | None], cause: str) -> None:
    with pytest.raises(UsageError, match=cause):
        read_source(wheel_of(tmp_path / "a.whl", FILES | changes), tmp_path)


def test_a_cut_off_wheel_and_a_folder_that_is_no_clone_are_refused(tmp_path: Path) -> None:
    wheel = wheel_of(tmp_path / "a.whl", FILES)
    wheel.write_bytes(wheel.read_bytes()[:-40])
    for path, cause in ((wheel, "damaged"), (tmp_path, "pyproject.toml"), (tmp_path / "none", "no such file")):
        with pytest.raises(UsageError, match=cause):
            read_source(path, tmp_path)


def test_a_hold_binds_only_the_installation_that_the_command_made(tmp_path: Path) -> None:
    hold = {"feature_level": 29, "previous_version": "0.2.0", "machine": "box", "repeat": "again", "undo": "back"}
    assert level_hold.advertised_level(tmp_path) == FEATURE_LEVEL
    for prefix, level in ((sys.prefix, 29), ("/another/environment", FEATURE_LEVEL)):
        (tmp_path / switch.HOLD_FILE).write_text(json.dumps({**hold, "prefixes": [prefix]}))
        assert level_hold.advertised_level(tmp_path) == level


def test_a_command_is_redirected_and_restored_unless_its_owner_has_changed_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    script, link, python = tmp_path / "freecloud", tmp_path / "link", tmp_path / "it's new"
    for path, text in ((script, "#!/bin/false\nfrom cli.main import main\n"), (python, '#!/bin/sh\necho "$@"\n')):
        path.write_text(text)
        path.chmod(0o755)
    link.symlink_to(script)
    monkeypatch.setenv("PATH", "/nowhere")
    edits, notices = launchers.command_edits([], link, str(python), tmp_path / "releases")
    launchers.apply(edits)
    assert (subprocess.check_output([link, "a b"], text=True), notices) == ("-P -m cli.main a b\n", [])
    launchers.revert(edits)
    assert script.read_text().startswith("#!/bin/false")
    script.write_text("reinstalled")
    launchers.revert(edits)
    assert script.read_text() == "reinstalled"


def test_a_unit_keeps_its_settings(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def text(python: str, search_path: str) -> str:
        settings = unit.Settings({"home": "/a home", "zone": "100%"}, {"PYTHONPATH": search_path, "PATH": "/bin"})
        return unit.render(settings, python=python, user=True, environment_file="/x.env", hosts=["192.0.2.1"])

    path, checkout = tmp_path / "freecloud.service", Path(launchers.__file__).parents[3]
    path.write_text(text("/old env/bin/python", f"{checkout}:/my libs"))
    monkeypatch.setattr(launchers, "systemctl", lambda _, *words: str(path) if "Fragment" in words[-1] else "")
    launchers.apply(launchers.unit_edits({}, "/new 100%/bin/python"))
    assert path.read_text() == text("/new 100%/bin/python", "/my libs")


def test_the_costs_of_an_upgrade_leave_out_the_apps_which_keep_running() -> None:
    costs = [{"kind": kind, "message": kind} for kind in ("volume", "replica", "quorum")]
    daemon = Mock()
    daemon.get.return_value = {"dangers": [], "waiting_for": [], "costs": costs}
    assert stop_check(daemon) == {"obstacles": [], "costs": ["quorum"]}


SOURCE = SimpleNamespace(version="9", minimum_level=30)


def machine_double(name: str, level: int, mesh_level: int = 0, links: list | None = None) -> SimpleNamespace:
    """Only a trusted node knows the mesh's level."""
    facts = {"name": name, "level": level, "mesh_level": mesh_level, "is_trusted": bool(mesh_level)}
    return SimpleNamespace(**facts, call=lambda step: {"links": links})


def test_all_nodes_of_an_old_mesh_stop_but_in_a_current_one_only_old_untrusted_nodes() -> None:
    old, current = machine_double("old", 29), machine_double("current", 30)
    assert full_restart.too_old([machine_double("n1", 30, 30), old, current], SOURCE) == [old]
    held_back = [machine_double("n1", 30, 29), old, current]
    assert full_restart.too_old(held_back, SOURCE) == held_back


def test_an_old_mesh_that_needs_a_hosted_relay_is_not_stopped() -> None:
    def check(via: str | None) -> None:
        links = [{"node": "n1", "peer": "n2", "via": via}, {"node": "far", "peer": "n1", "via": "box"}]
        full_restart.check_no_old_relay([machine_double(name, 29, 29, links) for name in ("n1", "n2", "n3")], SOURCE)

    check(None)
    check("n3")
    with pytest.raises(RefusedError, match="n1 reaches n2 through box"):
        check("box")


def test_an_old_untrusted_node_is_not_cut_off_unasked(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(full_restart, "can_ask", lambda: False)
    with pytest.raises(UsageError, match="friend cannot connect"):
        full_restart.ask_to_cut_off([machine_double("friend", 29)], SOURCE, is_confirmed=False)
