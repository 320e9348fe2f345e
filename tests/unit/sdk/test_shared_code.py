"""The Python SDK's generated code is current, and selects the same files as the CLI."""

from __future__ import annotations

import ast
import tarfile
import tomllib
from pathlib import Path

import pytest

from daemon.apps.source import uploads as cli_uploads
from freecloud._shared import uploads as sdk_uploads
from tests.tools.python_sdk import FOLDERS, PACKAGE, ROOT, SDK, generate
from tests.unit.test_house import FILE_LINES_MAX, FUNCTION_LINES_MAX

FILES = {
    ".gitignore": "\ufeff*.log\r\n!keep.log\r\n.env\r\n/build/\r\n",
    ".dockerignore": "**/*.md\n!text/?.md\nsub/[a-c]*\n",
    "Dockerfile": "FROM scratch\nARG WHAT=.x\nCOPY ${WHAT%x} /app\n",
    **dict.fromkeys(("app.py", "a.log", "keep.log", ".env", "build/x", "sub/build/x", "node_modules/m/i.js"), "x"),
    **dict.fromkeys(("text/é.md", "text/long.md", "sub/z.tmp", "env/pyvenv.cfg"), "x"),
    "sub/.gitignore": "*.tmp\n",
}


def test_the_generated_files_are_current() -> None:
    paths = [path for folder in FOLDERS for path in (PACKAGE / folder).glob("*.py")]
    assert {path.relative_to(PACKAGE).as_posix(): path.read_text() for path in paths} == generate(), "run `make docs`"


def test_the_sdk_has_the_version_of_the_server() -> None:
    sdk, server = (tomllib.loads((folder / "pyproject.toml").read_text())["project"] for folder in (SDK, ROOT))
    assert sdk["version"] == server["version"]


def test_files_and_functions_are_short() -> None:
    for path in PACKAGE.rglob("*.py"):
        assert len(path.read_text().splitlines()) <= FILE_LINES_MAX, path
        for node in ast.walk(ast.parse(path.read_text())):
            if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
                assert node.end_lineno - node.lineno < FUNCTION_LINES_MAX, (path, node.name)


@pytest.mark.parametrize(
    ("container", "kept", "left_out"),
    [
        (None, {"keep.log", "sub/build/x", "link.py"}, {"a.log", ".env", "build/x", "sub/z.tmp", "env/pyvenv.cfg"}),
        ({"dockerfile": True}, {"app.py", "text/é.md"}, {"text/long.md", "sub/build/x"}),
    ],
)
def test_both_pack_the_same_archive(tmp_path: Path, container, kept: set[str], left_out: set[str]) -> None:
    for name, text in FILES.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    (tmp_path / "link.py").symlink_to("app.py")
    with (
        cli_uploads.packed_source(tmp_path, tmp_path, (), container, print) as theirs,
        sdk_uploads.packed_source(tmp_path, tmp_path, (), container, print) as ours,
    ):
        assert ours.content.read() == theirs.content.read()
        ours.content.seek(0)
        with tarfile.open(fileobj=ours.content) as archive:
            names = set(archive.getnames())
    assert kept <= names
    assert not left_out & names
