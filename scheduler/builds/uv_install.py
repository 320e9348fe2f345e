"""Installing a project that has a uv.lock, with uv.

The dependencies go into an environment that later builds reuse. The project and its workspace members are installed
into the source, so that each replica runs them from its own copy.
"""

from __future__ import annotations

import posixpath
import re
import tomllib
from collections.abc import Mapping
from pathlib import Path, PurePosixPath
from typing import Any

import trio

from mesh.dataclass import dataclass
from mesh.errors import FailedError
from mesh.text_files import parse_nested
from scheduler.builds.build_locks import BuildLocks, DependencyList
from scheduler.builds.fetched_tools import Tool, create_shared_folder, fetch_tool, seal_shared_folder
from scheduler.builds.python_install import PROJECT_FOLDER, PythonEnvironment, editable_paths, relevant_variables
from scheduler.builds.store import digest
from scheduler.builds.workspace import Workspace, build_error, read_source_file
from scheduler.runtimes.messages import BUILD_FAILED

FROM_PIP = {
    "PIP_CERT": ("SSL_CERT_FILE",), "PIP_CLIENT_CERT": ("SSL_CLIENT_CERT",), "PIP_TRUSTED_HOST": ("UV_INSECURE_HOST",),
    "PIP_PROXY": ("HTTP_PROXY", "HTTPS_PROXY"),
}  # fmt: skip
INDEX_VARIABLES = ("UV_DEFAULT_INDEX", "UV_INDEX_URL", "PIP_INDEX_URL")

# The node's pip downloads uv, because a Python from conda-forge may have none. Debian's has pip only through venv.
GET_UV = """
set -e
python=$1
"$python" -I -m pip --version >/dev/null 2>&1 || { "$python" -I -m venv "$TMPDIR/pip"; python=$TMPDIR/pip/bin/python; }
exec "$python" -I -m pip install --no-deps --no-compile --only-binary :all: --target "$3" "$2"
"""

_PRELUDE = """
set -e
cd "./$1"
shift
groups=--no-dev
case $(uv sync --help) in *--no-default-groups*) groups=--no-default-groups; esac
"""

# `uv sync` downloads from the URLs in the lock file. With a mirror, PyPI's packages are therefore installed first,
# by name and with the locked hashes. Package names contain no spaces.
SYNC = f"""{_PRELUDE}
python=$1 pip=$2 local=$3 elsewhere=$4
shift 4
"$python" -I -m venv $pip "$UV_PROJECT_ENVIRONMENT"
if [ -n "$FREECLOUD_MIRROR" ] || [ $# != 0 ]; then
    uv export --quiet --frozen --all-packages $groups $elsewhere >"$TMPDIR/locked.txt"
    UV_INDEX= UV_INDEX_URL=$FREECLOUD_MIRROR UV_EXTRA_INDEX_URL=$PIP_EXTRA_INDEX_URL \\
        uv pip install --no-config --no-deps --index-strategy unsafe-best-match -r "$TMPDIR/locked.txt" "$@"
fi
exec uv sync --frozen --inexact --all-packages $groups $local
"""

PROJECT = f"""{_PRELUDE}
uv export --quiet --frozen --all-packages $groups --no-hashes >"$TMPDIR/locked.txt"
grep -E '^(-e |[.])' "$TMPDIR/locked.txt" | grep -Ev '[.](whl|zip|tar[.]gz)( |$)' >"$TMPDIR/local.txt" || exit 0
exec uv pip install --no-deps --target "$1" -r - <"$TMPDIR/local.txt"
"""


@dataclass(frozen=True, slots=True)
class UvProject:
    texts: tuple[str, ...]  # of uv.lock and the configuration files
    requirement: str  # for uv itself
    lock_format: str
    local: tuple[tuple[str, str], ...]  # packages that are directories of the source, with those directories
    elsewhere: tuple[str, ...]  # packages that are not from PyPI
    has_archives: bool  # some packages are files of the source


def read_uv_project(source: Path, install: str, settings_text: str = "") -> UvProject:
    """Read uv.lock and the files beside it. Blocks.

    Args:
        settings_text: The values of the app's UV_* variables, which may name further indexes.
    """
    folder = PurePosixPath(install).parent
    names = (install, str(folder / "pyproject.toml"), str(folder / "uv.toml"))
    if not (source / names[1]).is_file():
        raise build_error(f"{install} needs {names[1]}, which is not in the source")
    texts = tuple(read_source_file(source, name) or "" for name in names)
    lock, pyproject, settings = map(_parse, names, texts, strict=False)
    named = "\n".join((*texts[1:], settings_text))
    try:
        required = (settings or pyproject.get("tool", {}).get("uv", {})).get("required-version", "").strip()
        sources = [(str(package["name"]), package["source"]) for package in lock.get("package", [])]
        local = {name: origin.get("editable") or origin.get("directory") for name, origin in sources}
        paths = {name: posixpath.normpath(folder / path) for name, path in local.items() if path}
        elsewhere = {name for name, origin in sources if not _is_default_index(origin.get("registry", ""), named)}
    except (AttributeError, KeyError, TypeError) as error:
        raise build_error(f"cannot use {install}: an entry has an unsupported form ({error})") from error
    if not re.fullmatch(r"[\w\s.,*<>=!~]*", required):
        raise build_error(f"cannot use {install}: uv's required-version {required[:100]!r} is not a version range")
    for name, path in paths.items():
        if path.startswith(("/", "../")) or path == "..":
            raise build_error(
                f"{install} takes {name} from {path}, which is outside the source",
                "deploy a directory that contains both, and name the lock file's path in `install`",
            )
    return UvProject(
        texts,
        requirement=f"uv=={required}" if required[:1].isdigit() else f"uv{required}",
        lock_format=f"{lock.get('version')}.{lock.get('revision', 0)}",
        local=tuple(paths.items()),
        elsewhere=tuple(sorted(elsewhere)),
        has_archives=any("path" in origin for _, origin in sources),
    )


def _is_default_index(registry: str, configuration: str) -> bool:
    """Check whether a lock file's index is PyPI. A lock file that is current has only that and those of the project."""
    _, is_url, place = registry.rstrip("/").partition("://")
    return bool(is_url) and place not in configuration


def _parse(name: str, text: str) -> dict[str, Any]:
    try:
        return dict(parse_nested(tomllib.loads, text))
    except ValueError as error:
        raise build_error(f"cannot use {name}: {error}") from error


def mirror_settings(settings: Mapping[str, str]) -> tuple[dict[str, str], list[str]]:
    """Translate the owner's settings into variables for uv, and the options that install from a mirror of PyPI."""
    variables = {name: settings[pip] for pip, names in FROM_PIP.items() if pip in settings for name in names}
    index = next(filter(None, map(settings.get, INDEX_VARIABLES)), "")
    # Another default index would make every lock file look stale. An additional one does not.
    variables |= {name: "" for name in INDEX_VARIABLES if name.startswith("UV_") and name in settings}
    links = settings.get("PIP_FIND_LINKS", "").split()
    if settings.get("PIP_NO_INDEX", "").lower() in ("1", "true", "yes", "on"):
        return variables, ["--no-index", *(f"--find-links={link}" for link in links)]
    if not index:
        return variables, []
    # Variables keep credentials out of the process list.
    variables |= {"UV_INDEX": index, "FREECLOUD_MIRROR": index}
    return variables, [f"--find-links={link}" for link in links]


async def install_uv(
    workspace: Workspace, locks: BuildLocks, key: str, *, with_pip: bool, is_private: bool
) -> PythonEnvironment:
    """Create the app's environment from uv.lock, or reuse one that was made from the same file.

    Args:
        key: The build's key, which names a private environment. The caller seals that one after the build.
        with_pip: Put pip into the environment.
        is_private: The build command changes the environment.
    """
    install, python = workspace.plan.install, str(workspace.python)
    folder = str(PurePosixPath(install).parent)
    settings = "\n".join(value for name, value in workspace.install_variables().items() if name.startswith("UV_"))
    project = await trio.to_thread.run_sync(read_uv_project, workspace.source, install, settings)
    own = workspace.install_variables(*project.texts[1:])
    own = {name: value for name, value in own.items() if name not in ("PYTHONPATH", "PYTHONHOME")}
    await fetch_tool(workspace, locks, _uv(workspace, project), own, version_of=project.lock_format)

    chosen = {name: value for name, value in own.items() if name.startswith("PIP_")}
    translated, mirror = mirror_settings({**workspace.owner_variables, **chosen})
    workspace.defaults |= translated | {"UV_LINK_MODE": "copy", "UV_PYTHON_DOWNLOADS": "never", "UV_NO_PROGRESS": "1"}
    own = {name: value for name, value in own.items() if name not in ("UV_FROZEN", "UV_LOCKED", "UV_NO_SYNC")}
    own |= {"HOME": str(workspace.tmp), "UV_PYTHON": python}
    await _check_lock(workspace, folder, own)

    is_private = is_private or with_pip or project.has_archives
    relevant = relevant_variables(workspace, own | {"UV_PYTHON": ""}, project.texts[1:])
    venv = workspace.builds.venv(key if is_private else digest(project.texts, python, relevant))
    # UV_PYTHON overrides .python-version, which may name a version that the node could not get.
    environment = {"UV_PROJECT_ENVIRONMENT": str(venv), "UV_PYTHON": str(venv / "bin" / "python")}
    own |= environment
    title = f"Installing dependencies from {install} with uv"
    if not is_private and await workspace.can_reuse(venv):
        workspace.log.skipped(title)
    else:
        await trio.to_thread.run_sync(create_shared_folder, venv, workspace.owner)
        local = " ".join(f"--no-install-package={name}" for name, _ in project.local)
        elsewhere = " ".join(f"--no-emit-package={name}" for name in project.elsewhere)
        arguments = (folder, python, "" if with_pip else "--without-pip", local, elsewhere, *mirror)
        variables = {"UV_COMPILE_BYTECODE": "1", **own}  # replicas cannot write to the environment
        await workspace.run("install", title, ("/bin/sh", "-c", SYNC, "sh", *arguments), variables, writable=[venv])
        if not is_private:
            await trio.to_thread.run_sync(seal_shared_folder, venv, workspace.owner)
    workspace.export(environment | {"UV_NO_SYNC": "1", "UV_PYTHON_DOWNLOADS": "never"})
    workspace.exported |= {"UV_OFFLINE": "1", "UV_NO_CACHE": "1"}
    if not project.local:
        return PythonEnvironment(venv, is_private, (), ())
    import_path = await _install_members(workspace, project, folder, own, venv)
    return PythonEnvironment(venv, is_private, import_path, (f"{PROJECT_FOLDER}/bin",))


def _uv(workspace: Workspace, project: UvProject) -> Tool:
    def command(recorded: str) -> tuple[str, ...]:
        requirement = f"uv=={recorded}" if recorded else project.requirement
        return "/bin/sh", "-c", GET_UV, "sh", str(workspace.sandbox.interpreter.path), requirement

    def version_in(folder: Path) -> str:
        return next((path.stem.removeprefix("uv-") for path in folder.glob("uv-*.dist-info")), "")

    return Tool("uv", DependencyList(project.requirement, project.lock_format, is_optional=True), command, version_in)


async def _check_lock(workspace: Workspace, folder: str, variables: Mapping[str, str]) -> None:
    install = workspace.plan.install
    try:
        await workspace.run(
            "check", f"Checking {install}", ("uv", "lock", "--locked", "--directory", folder), variables
        )
    except FailedError as error:
        if not any("needs to be updated" in line for line in workspace.log.recent):
            raise
        raise build_error(f"{install} does not match pyproject.toml; run `uv lock` and deploy again") from error


async def _install_members(
    workspace: Workspace, project: UvProject, folder: str, variables: Mapping[str, str], venv: Path
) -> tuple[str, ...]:
    """Install the packages that are part of the source; return the directories for PYTHONPATH."""
    source = workspace.source
    command = ("/bin/sh", "-c", PROJECT, "sh", folder, str(source / PROJECT_FOLDER))
    try:
        await workspace.run("project install", "Installing the project", command, variables, readable=[venv])
    except FailedError as error:  # as when its version comes from git, whose history is not in the source
        if error.stable_code != BUILD_FAILED:
            raise
        workspace.log.note("continuing with the dependencies only; the project runs from its source directory")
        return tuple(
            [f"{path}/src" if await trio.Path(source, path, "src").is_dir() else path for _, path in project.local]
        )
    found = await trio.to_thread.run_sync(editable_paths, source, PROJECT_FOLDER, workspace.seen_source)
    return tuple(dict.fromkeys([*found, PROJECT_FOLDER]))
