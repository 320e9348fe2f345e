"""Choosing a Node.js project's package manager, and saving its install. A function stands in for the install."""

from __future__ import annotations

import json
import os
from pathlib import Path

import pytest

from mesh.errors import FailedError
from scheduler.agent.runner import folders_under
from scheduler.builds import node_cache, store
from scheduler.builds.node_install import berry_settings
from scheduler.builds.node_project import manager_package, read_node_project
from scheduler.builds.programs import NodeInstallation
from scheduler.builds.store import AppBuilds

PNPM_9 = {"pnpm-lock.yaml": "\ufefflockfileVersion: '9.0'\r\n"}
BERRY = {"yarn.lock": "# generated\n\n__metadata:\n  version: 8\n"}


def write(folder: Path, files: dict) -> Path:
    for name, content in {"package.json": {}, **files}.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(content if isinstance(content, str) else json.dumps(content))
    return folder


@pytest.mark.parametrize(
    ("package", "files", "expected"),
    [
        ({"packageManager": "pnpm@10.12.1+sha512.abc"}, PNPM_9, "pnpm@10.12.1"),
        ({"devEngines": {"packageManager": {"name": "pnpm", "version": "^10.2"}}}, PNPM_9, "pnpm@^10.2"),
        ({"engines": {"pnpm": "10.x"}}, PNPM_9, "pnpm@10.x"),
        ({"engines": {"pnpm": ">=8"}}, PNPM_9, "pnpm@9"),
        ({"packageManager": "yarn@4.1.0"}, PNPM_9, "pnpm@9"),
        ({}, PNPM_9 | {"pnpm-workspace.yaml": "onlyBuiltDependencies: [esbuild]\n"}, "pnpm@10"),
        ({}, {"pnpm-lock.yaml": "lockfileVersion: 5.4\n"}, "pnpm@7"),
        ({"packageManager": "pnpm@9.1.0", "dependencies": {"ui": "workspace:*"}}, {}, "pnpm@9.1.0"),
        ({}, {"yarn.lock": "# yarn lockfile v1\n"}, "yarn@1"),
        ({}, BERRY, "@yarnpkg/cli-dist@>=4.0.0 <4.14.0"),
        ({"packageManager": "yarn@4.9.1"}, BERRY, "@yarnpkg/cli-dist@>=4.0.0 <=4.9.1"),
        ({"packageManager": "yarn@4.9.1"}, BERRY | {".yarnrc.yml": "yarnPath: .yarn/yarn.cjs\n"}, "yarn@1"),
    ],
)
def test_the_managers_version_fits_the_project(tmp_path: Path, package: dict, files: dict, expected: str) -> None:
    project = read_node_project(write(tmp_path, {"package.json": package, **files}), "package.json")
    assert manager_package(project, project.manager) == expected


def test_a_project_without_a_lock_file_stays_with_npm(tmp_path: Path) -> None:
    write(tmp_path, {"package.json": {"packageManager": "pnpm@10.1.0"}, "bun.lock": "{}"})
    assert read_node_project(tmp_path, "package.json").manager == "npm"


def test_a_manager_is_never_fetched_from_a_url(tmp_path: Path) -> None:
    write(tmp_path, {"package.json": {"packageManager": "pnpm@https://example.test/pnpm.tgz"}, **PNPM_9})
    with pytest.raises(FailedError, match="must name a version of pnpm"):
        manager_package(read_node_project(tmp_path, "package.json"), "pnpm")


def test_yarn_gets_the_owners_registry_unless_the_project_names_one() -> None:
    npm = {"registry": "http://mirror.test/npm/", "//mirror.test/npm/:_authToken": "token"}
    assert berry_settings({"https_proxy": "http://proxy.test"}, npm, "") == {
        "YARN_HTTPS_PROXY": "http://proxy.test",
        "YARN_NPM_REGISTRY_SERVER": "http://mirror.test/npm",
        "YARN_UNSAFE_HTTP_WHITELIST": "mirror.test",
        "YARN_NPM_AUTH_TOKEN": "token",
        "YARN_NPM_ALWAYS_AUTH": "true",
    }
    assert berry_settings({}, npm, "npmRegistryServer: https://other.test\n") == {}


WORKSPACE = {"package.json": {"workspaces": ["ui"]}, "ui/package.json": {}, "server.js": "1"}


def plan(source: Path, settings: dict | None = None) -> node_cache.Reuse | str:
    return node_cache.plan_reuse(source, read_node_project(source, "package.json"), settings or {})


def install(source: Path) -> None:
    files = {"node_modules/.bin/tool": f"NODE_PATH={source}/node_modules", "ui/node_modules/a/index.js": "a"}
    for name, text in files.items():
        (source / name).parent.mkdir(parents=True)
        (source / name).write_text(text)
    (source / "node_modules" / "ui").symlink_to(source / "ui")
    os.mkfifo(source / "node_modules" / "pipe")


@pytest.fixture
def saved(tmp_path: Path) -> AppBuilds:
    builds = AppBuilds(folders_under(tmp_path), "web")
    source = write(builds.source("a"), WORKSPACE)
    reuse = plan(source)
    install(source)
    assert node_cache.save(builds, source, reuse, None) == ""
    return builds


def restores(builds: AppBuilds, files: dict, settings: dict | None = None) -> bool:
    source = write(builds.source("b"), WORKSPACE | files)
    return node_cache.restore(builds, source, plan(source, settings), None)


def test_an_install_is_copied_into_a_source_with_other_code(saved: AppBuilds) -> None:
    (saved.source("a") / "ui/node_modules/a/index.js").write_text("changed by the build")
    assert restores(saved, {"server.js": "2", "new.js": ""})
    source = saved.source("b")
    assert (source / "ui/node_modules/a/index.js").read_text() == "a"
    assert (source / "node_modules/.bin/tool").read_text() == f"NODE_PATH={source}/node_modules"
    assert (source / "node_modules/ui").resolve() == source / "ui"


@pytest.mark.parametrize(
    "name", ["ui/package.json", "package-lock.json", ".npmrc", "patches/a.diff", "db/schema.prisma", "vendor/a.tgz"]
)
def test_a_changed_input_installs_again(saved: AppBuilds, name: str) -> None:
    assert not restores(saved, {name: {"changed": True}})


def test_changed_settings_install_again(saved: AppBuilds) -> None:
    assert not restores(saved, {}, {"node": "22"})


def test_an_altered_copy_is_not_used(saved: AppBuilds) -> None:
    (saved.modules / "files/ui/node_modules/a/index.js").write_text("altered")
    assert not restores(saved, {})
    assert not (saved.source("b") / "node_modules").exists()


def test_the_copy_counts_against_the_limit_for_caches(saved: AppBuilds, monkeypatch: pytest.MonkeyPatch) -> None:
    store.discard_unused(saved.folders, {"web"}, busy=())
    assert saved.modules.exists()
    monkeypatch.setattr(store, "ALL_CACHES_BYTES_MAX", 1)
    store.discard_unused(saved.folders, {"web"}, busy=())
    assert not saved.modules.exists()


@pytest.mark.parametrize(
    ("files", "reason"),
    [
        ({"package.json": {"dependencies": {"a": "file:../a"}}}, "depends on a directory"),
        ({"package.json": {"scripts": {"preinstall": "node setup.js"}}}, "has the script preinstall"),
        ({"package.json": {"scripts": {"prepare": "x"}}, ".npmrc": "ignore-scripts=true"}, "when the prepare script"),
        (WORKSPACE | {"ui/package.json": {"scripts": {"prepare": "tsc"}}}, "ui/package.json has the script prepare"),
        ({"binding.gyp": "{}"}, "native module"),
        ({"node_modules/a/index.js": ""}, "contains node_modules"),
    ],
)
def test_an_install_that_reads_the_source_is_not_saved(tmp_path: Path, files: dict, reason: str) -> None:
    assert reason in plan(write(tmp_path, files))


@pytest.mark.parametrize(("name", "reason"), [("server.js", "changed server.js"), ("client.js", "created client.js")])
def test_an_install_that_writes_code_is_not_saved(saved: AppBuilds, name: str, reason: str) -> None:
    source = write(saved.source("b"), WORKSPACE)
    reuse = plan(source)
    (source / name).write_text("generated")
    assert node_cache.save(saved, source, reuse, None) == f"the install {reason}"
    assert not saved.modules.exists()


@pytest.mark.parametrize(
    ("name", "script", "is_saved"),
    [
        ("@a/b", "node setup", False),
        ("native", "node-gyp rebuild && cp ../../theme.json .", False),
        ("native", "prebuild-install || node-gyp rebuild --release", True),
        ("esbuild", "node install.js", True),
    ],
)
def test_an_install_is_not_saved_if_a_dependency_may_read_the_project(saved: AppBuilds, name, script, is_saved) -> None:
    source = write(saved.source("b"), WORKSPACE)
    reuse = plan(source)
    write(source / "node_modules" / name, {"package.json": {"scripts": {"postinstall": script}}})
    reason = node_cache.save(saved, source, reuse, None)
    assert reason == ("" if is_saved else f"the install script of {name} may read the project")


def test_the_nodes_own_headers_are_used_if_they_exist_and_apps_can_read_them(tmp_path):
    programs, headers = (("node", tmp_path / "bin/node"),), tmp_path / "include/node"
    headers.mkdir(parents=True)
    assert NodeInstallation(programs, (headers,)).prefix_with_headers() is None
    (headers / "common.gypi").touch()
    assert NodeInstallation(programs, (headers,)).prefix_with_headers() == tmp_path
    assert NodeInstallation(programs).prefix_with_headers() is None
