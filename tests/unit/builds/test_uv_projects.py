"""Reading a uv project, and translating the owner's pip settings for uv."""

from __future__ import annotations

from pathlib import Path

import pytest

from mesh.errors import FailedError
from scheduler.builds.python_install import editable_paths
from scheduler.builds.uv_install import mirror_settings, read_uv_project

LOCK = """\ufeffversion = 1\r
package = [
  { name = "api", source = { editable = "." } },
  { name = "core", source = { directory = "../core" } },
  { name = "flask", source = { registry = "https://default.example.test/simple" } },
  { name = "torch", source = { registry = "https://example.test/cpu" } },
]
"""


def read(source: Path, files: dict[str, str]):
    (source / "api").mkdir()
    for name, text in files.items():
        (source / "api" / name).write_text(text)
    return read_uv_project(source, "api/uv.lock", "cpu=https://user:password@example.test/cpu")


@pytest.mark.parametrize(
    ("files", "requirement"),
    [
        ({}, "uv"),
        ({"pyproject.toml": '[tool.uv]\nrequired-version = ">=0.8,<0.9"'}, "uv>=0.8,<0.9"),
        ({"uv.toml": 'required-version = "0.7.2"'}, "uv==0.7.2"),
    ],
)
def test_a_lock_file_in_a_subdirectory_is_read(tmp_path: Path, files: dict[str, str], requirement: str) -> None:
    project = read(tmp_path, {"uv.lock": LOCK, "pyproject.toml": "", **files})
    assert project.requirement == requirement
    assert project.local == (("api", "api"), ("core", "core"))
    assert project.elsewhere == ("api", "core", "torch")


@pytest.mark.parametrize(
    ("files", "error"),
    [
        ({"uv.lock": LOCK}, "needs api/pyproject.toml"),
        ({"uv.lock": "<<<<<<< HEAD", "pyproject.toml": ""}, "cannot use api/uv.lock: Invalid"),
        ({"uv.lock": "package = [1]", "pyproject.toml": ""}, "unsupported form"),
        ({"uv.lock": LOCK.replace("../", "../../"), "pyproject.toml": ""}, "core from ../core, which is outside"),
        ({"uv.lock": LOCK, "pyproject.toml": 'tool.uv.required-version = "@ https://x"'}, "not a version range"),
    ],
)
def test_an_invalid_project_is_refused(tmp_path: Path, files: dict[str, str], error: str) -> None:
    with pytest.raises(FailedError, match=error):
        read(tmp_path, files)


def test_uv_gets_pips_certificate_and_proxy() -> None:
    variables, options = mirror_settings({"PIP_CERT": "/ca", "PIP_PROXY": "http://p", "PIP_FIND_LINKS": "/wheels"})
    assert variables == {"SSL_CERT_FILE": "/ca", "HTTP_PROXY": "http://p", "HTTPS_PROXY": "http://p"}
    assert options == []
    assert mirror_settings({"PIP_NO_INDEX": "1", "PIP_FIND_LINKS": "/w"})[1] == ["--no-index", "--find-links=/w"]


def test_the_import_hook_of_setuptools_becomes_a_path(tmp_path: Path) -> None:
    (tmp_path / "site").mkdir()
    mapping = {"core": f"{tmp_path}/libs/core/core", "other": "/elsewhere/other"}
    (tmp_path / "site" / "__editable___core_finder.py").write_text(f"MAPPING: dict[str, str] = {mapping}\n")
    assert editable_paths(tmp_path, "site", tmp_path) == ["libs/core"]
