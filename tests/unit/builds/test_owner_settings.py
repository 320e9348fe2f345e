"""The node owner's index, proxy and certificate settings, as a build gets them."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from scheduler.builds.owner_settings import OwnerSettings
from scheduler.builds.programs import NodeInstallation
from scheduler.runtimes.sandbox import SandboxLevel


@pytest.fixture(autouse=True)
def user(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The home directory of the daemon's user."""
    monkeypatch.setenv("HOME", str(tmp_path / "user"))
    (tmp_path / "user" / ".config" / "pip").mkdir(parents=True)
    return tmp_path / "user"


def load(folder: Path, **environment: str) -> OwnerSettings:
    (folder / "copies").mkdir()
    settings = OwnerSettings(folder / "copies", SandboxLevel.LANDLOCK, folder / "state" / "node")
    settings.load(
        {"XDG_CONFIG_DIRS": str(folder), "NPM_CONFIG_GLOBALCONFIG": os.devnull, **environment}, NodeInstallation()
    )
    return settings


def test_pips_files_and_variables_are_merged_in_pips_order(tmp_path: Path, user: Path) -> None:
    (tmp_path / "pip").mkdir()
    (tmp_path / "pip" / "pip.conf").write_text("[global]\ntimeout = 1\nretries = 1\npre = 1\n[install]\nuser = true\n")
    (user / ".config" / "pip" / "pip.conf").write_text("\ufeff[global]\r\nretries = 2\r\npre = 2\r\n")
    found = load(tmp_path, PIP_PRE="3", PIP_TARGET="/opt", AWS_SECRET_ACCESS_KEY="x").environment
    assert [found[name] for name in ("PIP_TIMEOUT", "PIP_RETRIES", "PIP_PRE")] == ["1", "2", "3"]
    assert not found.keys() & {"PIP_USER", "PIP_TARGET", "AWS_SECRET_ACCESS_KEY"}


def test_a_broken_configuration_file_is_reported_and_skipped(tmp_path: Path, user: Path) -> None:
    (user / ".config" / "pip" / "pip.conf").write_text("password-in-no-section\n")
    assert load(tmp_path).notes == [
        f"ignoring {user}/.config/pip/pip.conf on this node: it is not a valid pip configuration file"
    ]


def test_the_users_npmrc_arrives_with_its_variables_expanded(tmp_path: Path, user: Path) -> None:
    (user / ".npmrc").write_text("; comment\nprefix=/opt\n//localhost:4873/:_auth=${TOKEN}\ncafile=/missing\n")
    settings = load(tmp_path, TOKEN="npm-token", npm_config_registry="http://localhost:4873/")
    assert Path(settings.environment["NPM_CONFIG_USERCONFIG"]).read_text() == "//localhost:4873/:_auth=npm-token\n"
    assert (settings.credentials, settings.local_ports) == (["npm-token"], {4873})


@pytest.mark.parametrize(
    ("setting", "given"),
    [
        ("", []),
        ("registry=https://public.example.test/", []),
        ("@firm:registry=https://public.example.test/", ["publishes"]),
        ('registry="https://NPM.example.test/all/"', ["installs"]),
    ],
)
def test_a_build_gets_only_the_logins_of_registries_that_the_node_names(tmp_path, user, setting, given):
    logins = "//public.example.test/:_authToken=npm_publishes\n//npm.example.test/all/:_authToken=installs\n"
    (user / ".npmrc").write_text(logins + setting)
    settings = load(tmp_path)
    visible = Path(settings.environment["NPM_CONFIG_USERCONFIG"]).read_text() + str(settings.npm)
    assert [token for token in ("publishes", "installs") if token in visible] == given
    assert len(settings.notes) == 2 - len(given)


def test_only_ports_of_this_machine_are_opened(tmp_path: Path) -> None:
    settings = load(
        tmp_path,
        https_proxy="127.0.0.1:3128",
        HTTP_PROXY="http://me:p%40ssword@127.0.0.1",
        PIP_INDEX_URL="https://example.test/simple",
        PIP_EXTRA_INDEX_URL="http://127.0.0.1:notaport/",
    )
    assert settings.local_ports == {3128, 80}
    assert "p@ssword" in settings.credentials


def test_files_are_copied_with_what_they_include(tmp_path: Path) -> None:
    (tmp_path / "ca.pem").write_text("certificate")
    (tmp_path / "constraints.txt").write_text("a<2\n-c more.txt\n")
    (tmp_path / "more.txt").write_text("b<3")
    found = load(tmp_path, SSL_CERT_FILE=f"{tmp_path}/ca.pem", PIP_CONSTRAINT=f"{tmp_path}/constraints.txt").environment
    copies = [Path(found[name]) for name in ("SSL_CERT_FILE", "PIP_CONSTRAINT")]
    assert [(path.parent.name, path.read_text()) for path in copies] == [
        ("copies", "certificate"),
        ("copies", "a<2\nb<3\n"),
    ]


def test_a_local_index_is_shared_with_the_directory_that_it_links_to(tmp_path: Path) -> None:
    mirror = tmp_path / "mirror"
    for folder in ("simple/x", "files", "private"):
        (mirror / folder).mkdir(parents=True)
    (mirror / "files" / "x.whl").touch()
    (mirror / "simple" / "x" / "index.html").write_text('<a href="../../files/x.whl#sha256=00">x</a>')
    settings = load(tmp_path, PIP_INDEX_URL=f"file://{mirror}/simple")
    assert settings.environment["PIP_INDEX_URL"] == f"file://{mirror}/simple"
    assert [path for path in settings.readable if path.is_relative_to(tmp_path)] == [
        mirror / "files",
        mirror / "simple",
    ]


def test_a_path_that_is_missing_or_would_expose_a_home_is_dropped(tmp_path: Path, user: Path) -> None:
    for folder in ("state/node", "user/wheels"):
        (tmp_path / folder).mkdir(parents=True)
    settings = load(tmp_path, PIP_FIND_LINKS=f"{tmp_path}/missing {tmp_path}/state {user} {user}/wheels")
    assert settings.environment["PIP_FIND_LINKS"] == f"{user}/wheels"
    assert len([note for note in settings.notes if "PIP_FIND_LINKS" in note]) == 3
