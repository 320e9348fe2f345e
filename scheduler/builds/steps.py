"""The steps of one build, from the unpacked source to a finished result that replicas copy."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path, PurePosixPath

import trio

from mesh.loop.linux_calls import sync_file_system
from scheduler.agent.closed_folders import remove_tree
from scheduler.agent.replica_files import SOURCE, Built, python_variables, write_built
from scheduler.agent.tree_size import measure
from scheduler.builds.build_locks import BuildLocks, DependencyList
from scheduler.builds.fetched_tools import seal_shared_folder
from scheduler.builds.language_settings import configure_languages
from scheduler.builds.lock_files import locked_files
from scheduler.builds.needed_versions import check_engines
from scheduler.builds.node_install import fetch_build_managers, install_node
from scheduler.builds.node_project import bun_formats
from scheduler.builds.node_versions import INSTALLS_PACKAGES, WRITES_LOCK, NodeList, locked_install, read_node_lists
from scheduler.builds.python_install import (
    USES_PIP,
    USES_UV,
    PythonEnvironment,
    build_calls,
    editable_paths,
    install_python,
    write_constraints,
)
from scheduler.builds.python_versions import build_list, installed_versions
from scheduler.builds.result_locks import save_installed
from scheduler.builds.trees import seal
from scheduler.builds.uv_install import install_uv
from scheduler.builds.workspace import FILES_MAX, Workspace, build_error, read_source_file

TITLE_CHARACTERS_MAX = 200


async def run_steps(workspace: Workspace, locks: BuildLocks, key: str) -> Built:
    """Install, build, and record the result.

    Raises:
        FailedError: With the code BUILD_FAILED if the release is at fault.
        SupersededError: See `BuildLocks.record`.
    """
    plan, source = workspace.plan, workspace.source
    for file in filter(None, (plan.install, *plan.also_install)):
        if not await trio.Path(source / file).is_file():
            hint = f"check `{'install' if file == plan.install else 'also_install'}` in app.yaml"
            raise build_error(f"install file {file} not found in the source of {plan.app}", hint)
    before = await trio.to_thread.run_sync(measure, (source,))
    try:
        await trio.to_thread.run_sync(workspace.create)
        await trio.to_thread.run_sync(configure_languages, workspace)
        workspace.bun_formats = await trio.to_thread.run_sync(bun_formats, source, plan.node_lists)
        async with locked_files(workspace, locks):
            python = await _install_and_build(workspace, locks, key)
        await trio.to_thread.run_sync(save_installed, source.parent, locks.installed)
        return await trio.to_thread.run_sync(_finish, workspace, python, key, before)
    finally:
        with trio.CancelScope(shield=True):
            await trio.to_thread.run_sync(_clean_up, workspace)


async def _install_and_build(workspace: Workspace, locks: BuildLocks, key: str) -> PythonEnvironment | None:
    plan, source = workspace.plan, workspace.source
    with_pip = await trio.to_thread.run_sync(build_calls, source, plan.build, USES_PIP)
    pip_list = await trio.to_thread.run_sync(build_list, plan, source) if with_pip else None
    node_lists, left_to_scripts = await trio.to_thread.run_sync(_node_lists, workspace)
    python = None
    if plan.uses_uv:
        is_private = await trio.to_thread.run_sync(build_calls, source, plan.build, USES_UV)
        python = await install_uv(workspace, locks, key, with_pip=with_pip, is_private=is_private)
    elif (plan.install and not plan.installs_node) or with_pip:
        install = "" if plan.installs_node else plan.install
        python = await install_python(workspace, locks, install, key, with_pip=with_pip)
    async with locked_install(workspace, locks, left_to_scripts, only_installs=False):
        for file in plan.node_lists:
            await install_node(workspace, locks, node_lists, file)
        if not plan.installs_node:
            await fetch_build_managers(workspace, locks)
        if plan.node_lists and plan.raises_versions:
            await trio.to_thread.run_sync(check_engines, workspace)
        if plan.build:
            settings = WRITES_LOCK["npm"] if left_to_scripts else {}
            await _run_locked_build(workspace, locks, python, key, pip_list, settings)
    return python


def _node_lists(workspace: Workspace) -> tuple[list[NodeList], list[NodeList]]:
    """Return the source's package.json files, and those without a lock file that a command or script may install."""
    plan, source = workspace.plan, workspace.source
    if not plan.node_lists and not re.search(r"npm|yarn|\.sh\b", plan.build):
        return [], []
    lists = read_node_lists(source, plan.node_lists)
    unlocked = [each for each in lists if each.listed.needs_build and not each.shipped]
    # A script of package.json may install too, as in "postinstall": "cd client && npm install".
    texts = (read_source_file(source, each.listed.title) or "" for each in lists)
    if build_calls(source, plan.build, INSTALLS_PACKAGES) or any(map(INSTALLS_PACKAGES.search, texts)):
        return lists, unlocked
    return lists, []


async def _run_locked_build(
    workspace: Workspace,
    locks: BuildLocks,
    python: PythonEnvironment | None,
    key: str,
    pip_list: DependencyList | None,
    npm_settings: Mapping[str, str],
) -> None:
    """Run the build command, and keep what it installs with pip to the recorded versions."""
    settings = dict(npm_settings)
    lock = await locks.find(pip_list) if pip_list else None
    if lock is not None:
        recorded = (await write_constraints(workspace, lock)).as_uri()  # a path could contain a space
        for name in ("PIP_CONSTRAINT", "UV_CONSTRAINT"):
            own = dict(workspace.plan.environment).get(name) or workspace.owner_variables.get(name, "")
            settings[name] = f"{own} {recorded}".strip()
    with locks.following([lock], only_installs=False):
        await _run_build(workspace, python, key, settings)
    if pip_list is not None and python is not None:
        await locks.record(pip_list, await trio.to_thread.run_sync(installed_versions, python.venv))


async def _run_build(
    workspace: Workspace, python: PythonEnvironment | None, key: str, settings: Mapping[str, str]
) -> None:
    plan, source = workspace.plan, workspace.source
    built = _describe(workspace, python, key)
    path = [source / folder for folder in built.programs]
    variables = {**dict(plan.environment), **workspace.secret_values, **settings}
    readable, writable = list[Path](), list[Path]()
    if python is not None:
        path.insert(0, python.venv / "bin")
        (writable if python.is_private else readable).append(python.venv)
    variables |= python_variables(built, source, python.venv if python else None, variables)
    title = f"Running build: {plan.build.strip()}"[:TITLE_CHARACTERS_MAX]
    command = ("/bin/sh", "-e", "-c", plan.build)
    await workspace.run("build", title, command, variables, path=path, readable=readable, writable=writable)


def _describe(workspace: Workspace, python: PythonEnvironment | None, key: str) -> Built:
    plan = workspace.plan
    programs = list(python.programs) if python else []
    programs += workspace.source_programs
    programs += [str(PurePosixPath(file).with_name("node_modules") / ".bin") for file in plan.node_lists]
    if plan.build:  # it may run npm itself
        programs.append("node_modules/.bin")
    return Built(
        app=plan.app,
        key=key,
        venv=python.venv.name if python else "",
        interpreter=str(workspace.python),
        packages=workspace.tools.name,
        import_path=python.import_path if python else (),
        programs=tuple(dict.fromkeys(programs)),
        tools=tuple(folder.name for folder in workspace.fetched),
        variables=tuple(
            f"{name}={value.replace(str(workspace.source), SOURCE)}" for name, value in workspace.exported.items()
        ),
    )


def _finish(workspace: Workspace, python: PythonEnvironment | None, key: str, before: tuple[int, int]) -> Built:
    source, built = workspace.source, _describe(workspace, python, key)
    if source.is_symlink() or not source.is_dir():
        raise build_error("the build removed its own source directory")
    source.parent.chmod(0o700)  # sealing makes the files readable, and only the daemon needs them from now on
    seal(source, workspace.owner, seen_at=workspace.seen_source)
    import_path = built.import_path
    if python is not None and python.is_private:
        seal_shared_folder(python.venv, workspace.owner)
        editable = editable_paths(python.venv, "lib/*/site-packages", workspace.seen_source)
        import_path = tuple(dict.fromkeys([*editable, *import_path]))
    size, entries = measure((source,), FILES_MAX)
    built = replace(
        built, import_path=import_path, added_bytes=max(0, size - before[0]), added_files=max(0, entries - before[1])
    )
    sync_file_system(source)
    write_built(source.parent, built)
    return built


def _clean_up(workspace: Workspace) -> None:
    builds = workspace.builds
    remove_tree(builds.scratch)
    builds.cache_size.write_text(str(measure((builds.cache,), FILES_MAX)[0]))
