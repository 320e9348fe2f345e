"""Installing the dependencies of package.json, with the package manager that its lock file belongs to."""

from __future__ import annotations

import json
import os
import posixpath
import re
import shutil
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from urllib.parse import urlsplit

import trio

from mesh.errors import FailedError
from scheduler.builds import node_cache
from scheduler.builds.build_locks import BuildLocks, DependencyList
from scheduler.builds.fetched_tools import Tool, fetch_tool
from scheduler.builds.lock_source import refresh_id
from scheduler.builds.node_project import (
    MANAGERS,
    NodeProject,
    declared_hash,
    declared_manager,
    manager_package,
    read_node_project,
)
from scheduler.builds.node_versions import (
    WRITES_LOCK,
    NodeList,
    json_object,
    lists_of_project,
    locked_install,
    record_reused,
)
from scheduler.builds.own_versions import node_version
from scheduler.builds.programs import SYSTEM_PATH
from scheduler.builds.workspace import Workspace, build_error, read_source_file
from scheduler.runtimes.messages import BUILD_FAILED

NOT_SAVED = "the next build will install the dependencies again, because "
IN_FOLDER = ("/bin/sh", "-c", 'cd "./$0" && exec "$@"')

# Installs with another package.json, and puts the original back.
WITH_PACKAGE = """
cd "./$0" && cp package.json "$TMPDIR/package.original" && cat "$TMPDIR/package.json" >package.json || exit
"$@"
status=$?
cat "$TMPDIR/package.original" >package.json && exit $status
"""

# Downloads the package $0, checks that its archive has the digest $2 by the algorithm $1, and installs it.
WITH_HASH = """
cd "$TMPDIR" && archive=$(npm pack --loglevel=error "$0") && digest=$("$1sum" <"$archive") || exit
[ "${digest%% *}" = "$2" ] || { echo "error: $0 does not match the hash in package.json's packageManager"; exit 1; }
shift 2
exec "$@" "./$archive"
"""

WITH_DEV = {"npm": {"npm_config_include": "dev"}, "pnpm": {"npm_config_production": "false"}, "yarn": {}}
"""Settings that an install gives the project's scripts, for nested installs such as `cd client && npm ci`."""

_ADD_NODE = 'add `versions: {nodejs: "22"}` to app.yaml'
_WRONG_VERSION = re.compile(
    r"ERR_PNPM_(LOCKFILE_BREAKING|BAD_PM_VERSION|UNSUPPORTED_ENGINE|NO_LOCKFILE|LOCKFILE_CONFIG|FROZEN_LOCKFILE_WITH|"
    r"BROKEN_LOCKFILE)|packages field missing|\"packageManager\"|YN0028|engine \"yarn\"|/corepack"
)
_OUTDATED_LOCK = re.compile(
    r"can only install packages when your package\.json|(Missing|Invalid): .{1,300}lock file|Invalid: lock file|"
    r"ERR_PNPM_OUTDATED_LOCKFILE|Your lockfile needs to be updated|YN0028"
)


async def install_node(workspace: Workspace, locks: BuildLocks, lists: Sequence[NodeList], install: str) -> None:
    """Install node_modules beside package.json. The node's own package manager is used if it can read the project.

    Args:
        lists: Every package.json of the release.
    """
    project = await trio.to_thread.run_sync(read_node_project, workspace.source, install)
    if not workspace.has_program("node"):
        raise build_error(f"{install} needs node, which this node does not have; {_ADD_NODE}")
    is_own = workspace.has_program(project.manager)
    if not is_own:
        await _fetch_manager(workspace, locks, project, project.manager)
    await _fetch_other_managers(workspace, locks, project)
    try:
        await _install_with_any_version(workspace, locks, lists, project, install, is_own=is_own)
    except FailedError as error:
        is_outdated = error.stable_code == BUILD_FAILED and any(map(_OUTDATED_LOCK.search, workspace.log.recent))
        if not (is_outdated and workspace.plan.raises_versions):
            raise
        workspace.log.note(
            f"{project.folder / project.lock} does not match package.json, so the versions that it lacks are chosen "
            f"once for the mesh; to choose them yourself, run `{project.manager} install` and commit the file"
        )
        await _install(workspace, locks, lists, replace(project, is_frozen=False), install)


async def _install_with_any_version(
    workspace: Workspace,
    locks: BuildLocks,
    lists: Sequence[NodeList],
    project: NodeProject,
    install: str,
    *,
    is_own: bool,
) -> None:
    """Install, and try again with a downloaded package manager if the node's own is of the wrong version."""
    try:
        await _install(workspace, locks, lists, project, install)
    except FailedError as error:
        is_unfit = is_own and project.manager != "npm" and any(map(_WRONG_VERSION.search, workspace.log.recent))
        if error.stable_code != BUILD_FAILED or not is_unfit:
            raise
        workspace.log.note(f"this node's {project.manager} cannot install the project")
        await _fetch_manager(workspace, locks, project, project.manager)
        await _install(workspace, locks, lists, project, install)


async def fetch_build_managers(workspace: Workspace, locks: BuildLocks) -> None:
    """Fetch the package manager of a build that installs Node.js packages itself, as in `cd web && pnpm install`."""
    build = workspace.plan.build
    found = re.search(rf"(?:\bcd +([\w./-]+) *(?:&&|;|\n)\s*|^|[\n;&|(]\s*)(?:{'|'.join(MANAGERS)})(?= |$)", build)
    if found is None or not workspace.has_program("npm"):
        return
    name = posixpath.join(found[1] or ".", "package.json")
    try:
        project = await trio.to_thread.run_sync(read_node_project, workspace.source, name)
    except FailedError:
        return  # the build may create the file, and otherwise reports it
    await _fetch_other_managers(workspace, locks, project)


async def _fetch_manager(workspace: Workspace, locks: BuildLocks, project: NodeProject, manager: str) -> None:
    if not workspace.has_program("npm"):
        raise build_error(f"{project.folder / 'package.json'} needs npm, which this node does not have; {_ADD_NODE}")
    formats = " ".join(workspace.bun_formats) if manager == "bun" else ""  # Bun ignores a lock file that is too new
    tool = _manager_tool(project, manager, formats)
    await fetch_tool(workspace, locks, tool, workspace.install_variables(), version_of=workspace.tools.name + formats)
    if manager == "pnpm":
        # Recent versions would reinstall before each script, because a replica's copy has another path.
        workspace.export({"pnpm_config_verify_deps_before_run": "false", "pnpm_config_update_notifier": "false"})
        settings = {"store_dir": str(workspace.builds.cache / "pnpm"), "package_import_method": "clone-or-copy"}
        workspace.defaults |= {f"{tool}_config_{key}": settings[key] for tool in ("npm", "pnpm") for key in settings}
    elif manager == "yarn" and project.is_berry:
        _configure_berry(workspace, project)


def _manager_tool(project: NodeProject, manager: str, formats: str) -> Tool:
    package = manager_package(project, manager)
    name = package.rpartition("@")[0]
    scripts = ("--ignore-scripts=false", f"--allow-scripts={manager}")  # pnpm and Bun link their programs in one
    install = ("npm", "install", "--global", "--loglevel=error", *scripts)

    def command(recorded: str) -> Sequence[str]:
        if expected := declared_hash(project, package):
            return "/bin/sh", "-c", WITH_HASH, package, *expected, *install, "--prefix"
        return *install, f"{name}@{recorded}" if recorded else package, "--prefix"

    def version_in(folder: Path) -> str:
        text = read_source_file(folder, f"lib/node_modules/{name}/package.json") or ""
        return str(json_object(text).get("version", ""))

    # Bun runs the app too. The others only install what a lock file names, so no node waits for their versions.
    listed = DependencyList(package, formats, needs_build=manager != project.manager, is_optional=manager != "bun")
    return Tool(name, listed, command, version_in)


async def _fetch_other_managers(workspace: Workspace, locks: BuildLocks, project: NodeProject) -> None:
    """Fetch managers that the project declares or that its commands call. It may well run without them."""
    commands = [workspace.plan.build, *(str(project.scripts.get(name, "")) for name in ("build", "start"))]
    called = re.findall(r"(?:^|[\n;&|(])\s*(\w+)(?= |$)", "\n".join(commands))
    dependencies = {
        name
        for key, value in project.package.items()
        if key.endswith("ependencies") and isinstance(value, dict)
        for name in value
    }
    for manager in MANAGERS:
        is_wanted = manager in (declared_manager(project.package)[0], *called) and manager not in dependencies
        if is_wanted and not workspace.has_program(manager):
            try:
                await _fetch_manager(workspace, locks, project, manager)
            except FailedError as error:
                if error.stable_code != BUILD_FAILED:
                    raise
                workspace.log.note(f"continuing without {manager}")


def _configure_berry(workspace: Workspace, project: NodeProject) -> None:
    settings = berry_settings(workspace.owner_variables, workspace.owner_npm, project.configuration)
    workspace.defaults |= settings | {"YARN_GLOBAL_FOLDER": str(workspace.builds.cache / "yarn-global")}
    workspace.export({"YARN_ENABLE_TELEMETRY": "0"})
    if project.uses_pnp:  # replicas load the packages from Yarn's archives, so those must be in the source
        cache = workspace.source / project.folder / ".yarn" / "cache"
        workspace.export({"YARN_ENABLE_GLOBAL_CACHE": "false", "YARN_CACHE_FOLDER": str(cache)})


def berry_settings(variables: Mapping[str, str], npm: Mapping[str, str], configuration: str) -> dict[str, str]:
    """Translate the owner's registry and proxy settings for Yarn 2 and later, which reads no .npmrc."""
    upper = {name.upper(): value for name, value in variables.items()}
    settings = {
        "YARN_HTTP_PROXY": npm.get("proxy") or upper.get("HTTP_PROXY", ""),
        "YARN_HTTPS_PROXY": npm.get("https-proxy") or upper.get("HTTPS_PROXY", ""),
        "NODE_EXTRA_CA_CERTS": upper.get("NODE_EXTRA_CA_CERTS") or npm.get("cafile", ""),
    }
    registry = (npm.get("registry") or upper.get("COREPACK_NPM_REGISTRY", "")).rstrip("/")
    if registry and "YARN_NPM_REGISTRY_SERVER" not in upper and not re.search("(?m)^npmRegistryServer:", configuration):
        token, password = (npm.get(f"{registry.partition(':')[2]}/:{key}", "") for key in ("_authToken", "_auth"))
        settings |= {
            "YARN_NPM_REGISTRY_SERVER": registry,
            "YARN_UNSAFE_HTTP_WHITELIST": urlsplit(registry).hostname or "" if registry.startswith("http:") else "",
            "YARN_NPM_AUTH_TOKEN": token,
            "YARN_NPM_AUTH_IDENT": password,
            "YARN_NPM_ALWAYS_AUTH": "true" if token or password else "",
        }
    return {name: value for name, value in settings.items() if value}


async def _install(
    workspace: Workspace, locks: BuildLocks, lists: Sequence[NodeList], project: NodeProject, install: str
) -> None:
    """Install the dependencies or copy them from the last install, and then run the project's own scripts."""
    builds, source, folder = workspace.builds, workspace.source, str(project.folder)
    command = [project.manager, *project.arguments]
    title = f"Installing dependencies from {install} with {' '.join(command[:2])}"
    if project.manager == "pnpm":
        command.append(f"--store-dir={builds.cache / 'pnpm'}")
    variables = workspace.install_variables(project.configuration)
    if project.manager == "bun":
        variables = _bun_settings(workspace) | variables
    unlocked = [] if project.lock and project.is_frozen else lists_of_project(lists, project.folder)

    async def run_install(shell: tuple[str, ...]) -> None:
        settings = WRITES_LOCK.get(project.manager, {}) if unlocked else {}
        async with locked_install(workspace, locks, unlocked):
            await workspace.run("install", title, (*shell, folder, *command), variables | settings)

    if project.manager == "bun" or install != workspace.plan.node_lists[0]:  # a node saves one install for each app
        await run_install(IN_FOLDER)
        return
    reuse = await trio.to_thread.run_sync(_plan_reuse, workspace, project, command, variables)
    if isinstance(reuse, str):
        await run_install(IN_FOLDER)
        workspace.log.note(f"{NOT_SAVED}{reuse}")
    elif await trio.to_thread.run_sync(node_cache.restore, builds, source, reuse, workspace.owner):
        workspace.log.skipped(title)
        await record_reused(workspace, locks, unlocked)
    else:
        shell = IN_FOLDER
        if reuse.scripts:
            await trio.to_thread.run_sync(_write_without_scripts, workspace, project, reuse.scripts)
            shell = ("/bin/sh", "-c", WITH_PACKAGE)
        await run_install(shell)
        if reason := await trio.to_thread.run_sync(node_cache.save, builds, source, reuse, workspace.owner):
            workspace.log.note(f"{NOT_SAVED}{reason}")
    for script in () if isinstance(reuse, str) else reuse.scripts:
        run = (*IN_FOLDER, folder, project.manager, "run", script)
        await workspace.run("install", f"Running the {script} script", run, variables | WITH_DEV[project.manager])
    if project.uses_pnp and "YARN_CACHE_FOLDER" in workspace.exported:
        await _export_pnp(workspace, project)


def _bun_settings(workspace: Workspace) -> dict[str, str]:
    """Give Bun the app's cache and the owner's registry, because it does not read npm's user configuration."""
    npm = workspace.owner_npm
    registry = npm.get("registry", "").rstrip("/")
    settings = {
        "BUN_INSTALL_CACHE_DIR": str(workspace.builds.cache / "bun"),
        "BUN_CONFIG_REGISTRY": registry and f"{registry}/",
        "BUN_CONFIG_TOKEN": npm.get(f"{registry.partition(':')[2]}/:_authToken", ""),
        "NODE_EXTRA_CA_CERTS": workspace.owner_variables.get("NODE_EXTRA_CA_CERTS") or npm.get("cafile", ""),
        "DO_NOT_TRACK": "1",
    }
    return {name: value for name, value in settings.items() if value}


def _plan_reuse(
    workspace: Workspace, project: NodeProject, command: list[str], variables: Mapping[str, str]
) -> node_cache.Reuse | str:
    if not project.is_frozen:
        return "the lock file is outdated"
    if project.uses_pnp and "YARN_CACHE_FOLDER" not in workspace.exported:
        return "this node's Yarn keeps them outside the source"
    own = dict(workspace.node.programs).get(project.manager) or shutil.which(
        project.manager, path=":".join(SYSTEM_PATH)
    )
    settings = {
        "command": [*command, str(project.folder), str(workspace.builds.path)],
        "variables": sorted(variables.items()),  # an install script may read any of them
        "owner": sorted(workspace.owner_npm.items()),
        "node": [node_version(workspace), workspace.tools.name],
        "manager": [str(own), os.stat(own).st_mtime_ns if own else 0, *map(str, workspace.fetched)],  # noqa: PTH116
    }
    if refreshed := refresh_id(workspace.plan.packages):
        settings["refreshed"] = [refreshed]
    if not project.lock and re.search(r"package-lock|lockfile|save *=", project.configuration):
        settings["locked"] = []  # the copy of an install that obeyed these settings has no lock file to record
    return node_cache.plan_reuse(workspace.source, project, settings)


def _write_without_scripts(workspace: Workspace, project: NodeProject, scripts: tuple[str, ...]) -> None:
    kept = {name: command for name, command in project.scripts.items() if name not in scripts}
    workspace.write_temporary("package.json", json.dumps({**project.package, "scripts": kept}, indent=2))


async def _export_pnp(workspace: Workspace, project: NodeProject) -> None:
    """Let a plain `node` find the packages, as it does under `yarn run`."""
    folder = trio.Path(workspace.source / project.folder)
    loaders = {".pnp.cjs": "--require", ".pnp.js": "--require", ".pnp.loader.mjs": "--experimental-loader"}
    # Yarn replaces these options in its scripts, and leaves a stray quote if only the path is quoted.
    form = '"{}={}"' if " " in str(folder) else "{} {}"
    options = [form.format(flag, folder / name) for name, flag in loaders.items() if await (folder / name).is_file()]
    workspace.export({"NODE_OPTIONS": " ".join(options)})
