"""What is recorded of an install, and which changes of the source choose the versions again."""

from __future__ import annotations

import json
import zlib

import pytest

from scheduler.builds.node_versions import read_node_lists, written_lock
from scheduler.builds.python_versions import constraints, installed_versions, recorded_commits

PACKAGE = {"version": "1.0.0", "dependencies": {"a": "^1", "b": "https://me:secret@files.example/b.tgz"}}


def install(venv, name, version, origin=None):
    folder = venv / "lib" / "python3.11" / "site-packages" / f"{name}-{version}.dist-info"
    folder.mkdir(parents=True)
    (folder / "METADATA").write_text(f"Metadata-Version: 2.1\nName: {name}\nVersion: {version}\n")
    if origin:
        (folder / "direct_url.json").write_text(json.dumps(origin))


def test_only_packages_from_an_index_become_constraints(tmp_path):
    install(tmp_path, "Flask_Login", "0.6.3")
    install(tmp_path, "own", "1.0", {"url": "file:///source", "dir_info": {}})
    install(tmp_path, "zipped", "2.0", {"url": "https://files.example/main.zip", "archive_info": {}})
    install(tmp_path, "setuptools", "80.0")
    assert installed_versions(tmp_path) == {"flask-login": "0.6.3", "setuptools": "80.0", "zipped": "url:2.0"}
    install(tmp_path, "pip", "23.0")  # then setuptools has come with the environment
    assert constraints(installed_versions(tmp_path)) == "flask-login==0.6.3\n"


def test_a_branch_that_has_moved_is_installed_at_the_recorded_commit(tmp_path):
    origin = {"url": "https://git.example/lib.git", "vcs_info": {"vcs": "git", "commit_id": "bb"}, "subdirectory": "py"}
    install(tmp_path, "lib", "1.0", origin)
    texts = ["lib @ git+https://${TOKEN}@git.example/lib.git@main#subdirectory=py"]
    assert recorded_commits(tmp_path, installed_versions(tmp_path), texts) == ""
    expected = "lib @ git+https://${TOKEN}@git.example/lib.git@aa#subdirectory=py\n"
    assert recorded_commits(tmp_path, {"lib": "commit:aa"}, texts) == expected


def project(source, package):
    (source / "package.json").write_text(json.dumps(package))
    return read_node_lists(source, ["package.json"])[-1]


def test_a_recorded_lock_file_has_no_registry_and_no_credential(tmp_path):
    shipped = project(tmp_path, PACKAGE)
    packages = {
        "": PACKAGE,
        "node_modules/a": {"version": "1.2.0", "resolved": "http://owner:token@mirror.example/a.tgz"},
        "node_modules/b": {"version": "2.0.0", "resolved": PACKAGE["dependencies"]["b"]},
        "node_modules/b/node_modules/a": {"version": "0.1.0"},
        "node_modules/member": {"resolved": "member", "link": True},
    }
    (tmp_path / "package-lock.json").write_text(json.dumps({"packages": packages}))
    written = written_lock(tmp_path, shipped)
    assert written.versions == {"a": "1.2.0", "b": "2.0.0", "b/node_modules/a": "0.1.0"}
    text = zlib.decompress(written.content).decode()
    assert json.loads(text)["packages"]["node_modules/b"]["resolved"] == "https://<credential 0>files.example/b.tgz"
    assert not [word for word in ("mirror", "token", "secret") if word in text]
    assert written_lock(tmp_path, project(tmp_path, PACKAGE)) is None, "a release's own lock file needs no record"


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("pnpm-lock.yaml", "packages:\n\n  '@s/a-b@1.2.0':\n    resolution: {}\n  c@2.0.0-rc.1(d@1.0.0):\n"),
        ("pnpm-lock.yaml", "packages:\n\n  /@s/a-b@1.2.0:\n  /c/2.0.0-rc.1:\n"),
        ("yarn.lock", '"x":\n  resolution: "@s/a-b@npm:1.2.0"\n"y":\n  resolution: "c@npm:2.0.0-rc.1"\n'),
        ("yarn.lock", '  resolved "https://r/@s/a-b/-/a-b-1.2.0.tgz#0"\n  resolved "https://r/c/-/c-2.0.0-rc.1.tgz"\n'),
    ],
)
def test_the_versions_of_other_package_managers_are_read(tmp_path, name, text):
    shipped = project(tmp_path, PACKAGE)
    (tmp_path / name).write_text(text)
    assert written_lock(tmp_path, shipped).versions == {"@s/a-b": "1.2.0", "c": "2.0.0-rc.1"}


def test_only_a_change_of_its_own_dependencies_chooses_a_projects_versions_again(tmp_path):
    first = project(tmp_path, {"dependencies": {"a": "^1"}}).listed
    (tmp_path / "client").mkdir()
    (tmp_path / "client" / "package.json").write_text('{"dependencies": {"c": "*"}}')
    assert project(tmp_path, {"version": "2.0.0", "scripts": {"a": "b"}, "dependencies": {"a": "^1"}}).listed == first
    assert project(tmp_path, {"dependencies": {"a": "^2"}}).listed != first
    workspace = project(tmp_path, {"workspaces": ["client"]}).listed
    (tmp_path / "client" / "package.json").write_text('{"dependencies": {"d": "*"}}')
    assert project(tmp_path, {"workspaces": ["client"]}).listed != workspace
