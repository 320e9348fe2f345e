"""The steps of one build, from the unpacked source to a finished result that replicas copy."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path, PurePosixPath

import trio

from mesh.loop.linux_calls import sync_file_system
from scheduler.agent.closed_folders import remove_tree
from scheduler.agent.disk_watch import measure
from scheduler.agent.replica_files import SOURCE, Built, python_variables, write_built
from scheduler.builds.fetched_tools import seal_shared_folder
from scheduler.builds.language_settings import configure_languages
from scheduler.builds.needed_versions import check_engines
from scheduler.builds.node_install import fetch_build_managers, install_node
from scheduler.builds.python_install import (
    USES_PIP,
    USES_UV,
    PythonEnvironment,
    build_calls,
    editable_paths,
    install_python,
)
from scheduler.builds.trees import seal
from scheduler.builds.uv_install import install_uv
from scheduler.builds.workspace import FILES_MAX, Workspace, build_error

TITLE_CHARACTERS_MAX = 200


async def run_steps(workspace: Workspace, key: str) -> Built:
    """Install, build, and record the result.

    Raises:
        FailedError: With the code BUILD_FAILED if the release is at fault.
    """
    plan, source = workspace.plan, workspace.source
    for file in filter(None, (plan.install, *plan.also_install)):
        if not await trio.Path(source / file).is_file():
            hint = f"check `{'install' if file == plan.install else 'also_install'}` in app.yaml"
            raise build_error(f"install file {file} not found in the source of {plan.app}", hint)
    with_pip = await trio.to_thread.run_sync(build_calls, source, plan.build, USES_PIP)
    before = await trio.to_thread.run_sync(measure, (source,))
    try:
        await trio.to_thread.run_sync(workspace.create)
        await trio.to_thread.run_sync(configure_languages, workspace)
        python = None
        if plan.uses_uv:
            is_private = await trio.to_thread.run_sync(build_calls, source, plan.build, USES_UV)
            python = await install_uv(workspace, key, with_pip=with_pip, is_private=is_private)
        elif (plan.install and not plan.installs_node) or with_pip:
            python = await install_python(workspace, "" if plan.installs_node else plan.install, key, with_pip=with_pip)
        for file in plan.node_lists:
            await install_node(workspace, file)
        if not plan.installs_node:
            await fetch_build_managers(workspace)
        if plan.node_lists and plan.raises_versions:
            await trio.to_thread.run_sync(check_engines, workspace)
        if plan.build:
            await _run_build(workspace, python, key)
        return await trio.to_thread.run_sync(_finish, workspace, python, key, before)
    finally:
        with trio.CancelScope(shield=True):
            await trio.to_thread.run_sync(_clean_up, workspace)


async def _run_build(workspace: Workspace, python: PythonEnvironment | None, key: str) -> None:
    plan, source = workspace.plan, workspace.source
    built = _describe(workspace, python, key)
    path = [source / folder for folder in built.programs]
    variables = {**dict(plan.environment), **workspace.secret_values}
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
