"""What requirements files and pyproject.toml ask for."""

from __future__ import annotations

from pathlib import Path, PurePosixPath

import pytest
from packaging.requirements import Requirement

from scheduler.builds.pyproject import locked_versions, read_project
from scheduler.builds.python_install import USES_PIP, build_calls, editable_paths, read_requirements

HERE = PurePosixPath()


def uses_source(folder: Path, content: bytes) -> bool:
    (folder / "requirements.txt").write_bytes(content)
    return read_requirements(folder, "requirements.txt").uses_source


@pytest.mark.parametrize(
    "line",
    ["-r missing.txt", "./vendor/x.whl", "vendor/x.whl", "x.whl[extra]", "x-1.tar.gz ; os_name == 'posix'", "libs/x",
     "-e .", "-e lib", ".[web]", "x @ file:///srv/x", "--find-links v", "-fv", "--index-url=wheels/simple", "-r a\0b",
     "-r requirements.txt"],
)  # fmt: skip
def test_a_line_that_names_a_file_ties_the_environment_to_the_source(tmp_path: Path, line: str) -> None:
    assert uses_source(tmp_path, f"flask\n{line}\n".encode())


@pytest.mark.parametrize(
    "line",
    ["flask==3.0  # see docs/x", "zope.interface>=5.0", "x @ https://example.test/x.whl", "-f https://example.test/",
     "-e git+https://example.test/x@v1#egg=x", "x==1 \\\n  --hash=sha256:00", "x ; python_version < '3.9'"],
)  # fmt: skip
def test_other_lines_let_releases_share_an_environment(tmp_path: Path, line: str) -> None:
    assert not uses_source(tmp_path, line.encode())


def test_references_to_files_are_found_after_a_byte_order_mark(tmp_path: Path) -> None:
    assert uses_source(tmp_path, "\ufeff-r more.txt\r\n".encode("utf-16-le"))
    assert uses_source(tmp_path, "\ufeffflask\r\n./vendor/x.whl\r\n".encode("utf-16-le"))
    assert not uses_source(tmp_path, "\ufeffflask==3.0\r\n".encode("utf-16-le"))


def test_references_to_files_are_found_in_an_encoding_that_only_pip_reads(tmp_path: Path) -> None:
    assert uses_source(tmp_path, "# coding: latin-1\n# café\n-r more.txt\n".encode("latin-1"))


def test_included_files_are_part_of_the_requirements(tmp_path: Path) -> None:
    (tmp_path / "requirements").mkdir()
    (tmp_path / "requirements" / "production.txt").write_text("-r base.txt\n")
    (tmp_path / "requirements" / "base.txt").write_text("django\n")
    found = read_requirements(tmp_path, "requirements/production.txt")
    assert (found.texts, found.uses_source) == (["-r base.txt\n", "django\n"], False)


def test_pip_is_noticed_in_the_build_command_and_in_its_script(tmp_path: Path) -> None:
    (tmp_path / "build.sh").write_text("#!/bin/sh\npython -m pip install gunicorn\n")
    assert build_calls(tmp_path, "pip3 -q install x", USES_PIP) and build_calls(tmp_path, "bash ./build.sh", USES_PIP)
    assert not build_calls(tmp_path, "./other.sh && ls cache/pip x && pipenv check", USES_PIP)


def test_editable_installs_are_imported_from_the_replicas_copy(tmp_path: Path) -> None:
    (tmp_path / "src").mkdir()
    (tmp_path / "requirements.txt").write_text("-e .[web]\n")
    assert read_requirements(tmp_path, "requirements.txt").import_path == ["./src"]
    packages = tmp_path / "venv" / "lib" / "python3" / "site-packages"
    packages.mkdir(parents=True)
    (packages / "app.pth").write_text(f"{tmp_path}/lib\n/elsewhere\nimport os\n")
    (packages / "loop.pth").symlink_to("loop.pth")
    assert editable_paths(tmp_path / "venv", "lib/*/site-packages", tmp_path) == ["lib"]


@pytest.mark.parametrize(
    ("written", "expected"),
    [
        ('"^1.2.3"', "x>=1.2.3,<2"),
        ('"^0.2.3"', "x>=0.2.3,<0.3"),
        ('"^0.0.3"', "x>=0.0.3,<0.0.4"),
        ('"^0.0"', "x>=0.0,<0.1"),
        ('"~1.2.3"', "x>=1.2.3,<1.3"),
        ('"~1"', "x>=1,<2"),
        ('"~=1.2"', "x~=1.2"),
        ('"1.2.*"', "x==1.2.*"),
        ('"*"', "x"),
        ('">= 1.2, < 1.5"', "x>=1.2,<1.5"),
        ('"^1.0 || ^2.0"', "x>=1.0,<3"),
        ('{ version = "2.0", extras = ["a", "b"] }', "x[a,b]==2.0"),
        ('{ python = "<3.11", platform = "linux" }', 'x ; sys_platform == "linux" and python_version < "3.11"'),
        ('{ git = "https://example.test/x.git", tag = "v1" }', "x @ git+https://example.test/x.git@v1"),
    ],
)
def test_poetry_constraints_are_translated(written: str, expected: str) -> None:
    text = f'[tool.poetry.dependencies]\npython = "^3.9"\nx = {written}\ny = {{ version = "1", optional = true }}'
    assert list(map(Requirement, read_project(text, HERE).requirements)) == [Requirement(expected)]


def test_uv_sources_replace_the_index() -> None:
    text = """
    project.dependencies = ["My_Lib[fast]>=1", "flask"]
    tool.uv.sources.my-lib = { path = "libs/mine" }
    tool.uv.index = [{ url = "https://example.test/simple" }]
    """
    assert read_project(text, PurePosixPath("api")).requirements == (
        "--extra-index-url https://example.test/simple",
        "./api/libs/mine[fast]",
        "flask",
    )
    with pytest.raises(ValueError, match="entry of My_Lib is not supported"):
        read_project(text.replace('path = "libs/mine"', "workspace = true"), HERE)


def test_dynamic_dependencies_are_left_to_the_build_backend() -> None:
    project = read_project('project = { name = "x", dynamic = ["dependencies"] }\n[build-system]', HERE)
    assert (project.requirements, project.is_package) == (("./.",), False)


@pytest.mark.parametrize(
    "text",
    ['project.dependencies = "x"', "project = 1", "tool.poetry.dependencies.x = 1", 'tool.poetry.dependencies.x = "a"'],
)
def test_an_invalid_project_is_refused(text: str) -> None:
    with pytest.raises(ValueError, match=r"must be|unsupported form|invalid version constraint"):
        read_project(text, HERE)


def test_a_lock_file_pins_what_comes_from_an_index_in_one_version() -> None:
    text = """package = [
        { name = "app", version = "0.1", source = { virtual = "." } },
        { name = "from-uv", version = "1", source = { registry = "https://example.test" } },
        { name = "from-poetry", version = "2" },
        { name = "forked", version = "1" },
        { name = "forked", version = "2" },
    ]"""
    assert locked_versions(text) == ("from-uv==1", "from-poetry==2")
