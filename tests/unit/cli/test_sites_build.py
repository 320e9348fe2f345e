"""The local install and build of a site that goes to a provider."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from cli.providers import sites_build
from cli.providers.sites_files import built_files, public_files
from daemon.providers.sites_source import read_static_app
from mesh.errors import FailedError


def build(source: Path, keys: str, files: dict[str, str], **secrets: str) -> None:
    source.mkdir()
    for name, text in files.items():
        (source / name).write_text(text)
    sites_build.build_site(read_static_app(f"name: site\nruntime: static\n{keys}"), source, secrets)


@pytest.mark.parametrize(
    ("lock", "command"),
    [("README", "npm install"), ("package-lock.json", "npm ci"), ("pnpm-lock.yaml", "pnpm install")],
)
def test_the_lock_file_chooses_the_installer_which_gets_no_secret(tmp_path, monkeypatch, lock, command) -> None:
    for name in ("npm", "pnpm"):  # doubles that record their call
        (tmp_path / name).write_text(f'#!/bin/sh\necho "{name} $1 [$KEY] [$NPM_CONFIG_X]" > called\n')
        (tmp_path / name).chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    build(tmp_path / "source", "install: package.json", {"package.json": "{}", lock: ""}, KEY="k", NPM_CONFIG_X="x")
    assert (tmp_path / "source/called").read_text() == f"{command} [] [x]\n"


@pytest.mark.nightly
@pytest.mark.parametrize("install", ["requirements.txt", "pyproject.toml"])
def test_a_python_build_gets_an_environment_of_its_own(tmp_path: Path, install: str) -> None:
    files = {"requirements.txt": "pip\n", "pyproject.toml": '[project]\nname = "site"\ndependencies = ["pip"]\n'}
    build(tmp_path / "source", f"install: {install}\nbuild: command -v python > found", files)
    assert (tmp_path / "source/found").read_text() == f"{tmp_path}/venv/bin/python\n"


def test_a_build_that_hangs_is_stopped(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr(sites_build, "STEP_S_MAX", 0.05)
    with pytest.raises(FailedError, match="took more than"):
        build(tmp_path / "source", "build: sleep 600", {})


def test_links_in_the_output_count_only_within_the_site(tmp_path: Path) -> None:
    (tmp_path / "dist/docs").mkdir(parents=True)
    for name in ("dist/docs/a", "dist/.env", "outside"):
        (tmp_path / name).write_text(name)
    for name, target in {"b": "docs/a", "env": ".env", "out": "../outside", "loop": ".", "broken": "none"}.items():
        (tmp_path / "dist" / name).symlink_to(target)
    assert set(built_files(tmp_path, "dist")) - {".env"} == {"docs/a", "b"}


def test_a_build_gets_no_providers_token(tmp_path: Path, monkeypatch) -> None:
    for name in ("VERCEL_TOKEN", "FREECLOUD_TOKEN", "GREETING"):
        monkeypatch.setenv(name, "set")
    build(tmp_path / "source", "build: echo [$VERCEL_TOKEN] [$FREECLOUD_TOKEN] [$GREETING] > seen", {})
    assert (tmp_path / "source/seen").read_text() == "[] [] [set]\n"


def test_a_private_key_is_not_published_and_a_database_gets_a_warning(tmp_path: Path, capsys) -> None:
    contents = {"id": "-----BEGIN OPENSSH PRIVATE KEY-----", "ca.pem": "-----BEGIN CERT", "db": "SQLite format 3\0"}
    for name, text in contents.items():
        (tmp_path / name).write_text(text)
    assert list(public_files({name: tmp_path / name for name in contents})) == ["ca.pem", "db"]
    assert "db is a database" in capsys.readouterr().err
