"""Saves what a Node.js install created, so that the next build with the same dependencies copies it. Blocks.

    builds/APP/modules/files/        the new files and directories, by their paths in the source
    builds/APP/modules/record.json   written last

No sandbox can write there. The copy is made before the project's own scripts and its build run, so it holds nothing
of theirs. An install whose result may depend on the rest of the source is never saved.
"""

from __future__ import annotations

import hashlib
import json
import os
import re
import stat
from collections.abc import Iterator, Mapping
from pathlib import Path, PurePosixPath

from mesh.dataclass import dataclass
from scheduler.agent.closed_folders import remove_tree
from scheduler.agent.replica_files import give_tree
from scheduler.builds.node_project import LOCK_FILES, NodeProject, table
from scheduler.builds.store import CACHE_BYTES_MAX, AppBuilds, digest
from scheduler.builds.trees import copy_entry, seal
from scheduler.builds.workspace import read_source_file

RECORD = "record.json"
CHUNK_BYTES = 1 << 20

LATE_SCRIPTS = ("postinstall", "prepare")
"""The project's scripts that run after the dependencies are installed, and can therefore run as a separate step."""

OTHER_SCRIPTS = (
    "preinstall",
    "install",
    "prepublish",
    "preprepare",
    "postprepare",
    "dependencies",
    "pnpm:devPreinstall",
)

REWRITTEN = ("package.json", "pnpm-workspace.yaml", *LOCK_FILES)
"""Package managers may reformat these."""

_INPUT = re.compile(
    r"(^|/)(package\.json|\.npmrc|\.yarnrc(\.yml)?|\.?pnpmfile\.[cm]?js|pnpm-workspace\.yaml|prisma\.config\.\w+|"
    rf"\.?puppeteer(rc|\.config)[.\w]*|{'|'.join(map(re.escape, LOCK_FILES))})$|\.(patch|prisma|tgz|tar|tar\.gz)$|"
    r"(^|/)(patches|\.yarn)/"
)
_LOCAL_DIRECTORY = re.compile(r'": "(file:|link:|portal:|exec:|\.{1,2}/)(?![^"]*\.(tgz|tar|tar\.gz)")|"injected": true')
_SCRIPTS_OFF = re.compile(r"ignore[-_]?scripts", re.IGNORECASE)
_DEPENDENCY = re.compile(r"(^|/)node_modules/(?P<name>(@[^/]+/)?[^/]+)/package\.json$")
_BUILDS_ITSELF = re.compile(
    r"(node-gyp|node-gyp-build[\w-]*|node-pre-gyp|prebuild-install|napi-postinstall)( [\w =-]*)?"
)

SELF_CONTAINED = frozenset((
    "@parcel/watcher", "@prisma/client", "@prisma/engines", "@scarf/scarf", "@sentry/cli", "@swc/core",
    "@tailwindcss/oxide", "@nestjs/core", "core-js", "core-js-pure", "es5-ext", "esbuild", "prisma", "protobufjs",
    "puppeteer", "sharp", "workerd",
))  # fmt: skip
"""Common packages whose install scripts need no files of the project besides those that `_INPUT` matches."""

Listing = dict[str, tuple[int, int, int]]
"""The mode, size and modification time of each path. A directory has only its type."""


@dataclass(frozen=True, slots=True)
class Reuse:
    """The conditions under which an install can be saved and reused."""

    key: str
    before: Listing  # the source before the install
    scripts: tuple[str, ...]  # to run afterwards


def plan_reuse(source: Path, project: NodeProject, settings: Mapping[str, object]) -> Reuse | str:
    """Hash everything that an install reads; or return the reason why it cannot be reused.

    Args:
        settings: Its inputs besides the source, such as variables and the versions of tools.
    """
    before = dict(_walk(source))
    inputs = sorted(name for name, (mode, _, _) in before.items() if _INPUT.search(name) and not stat.S_ISDIR(mode))
    scripts = tuple(name for name in LATE_SCRIPTS if project.scripts.get(name))
    if project.manager == "yarn" and project.is_berry:
        scripts = tuple(name for name in scripts if name != "prepare")  # it does not run that
    configuration = f"{project.configuration} {project.pnpm_workspace} {settings}"
    configuration += read_source_file(source, str(project.folder / ".yarnrc")) or ""
    if scripts and (project.is_berry or _SCRIPTS_OFF.search(configuration)):
        return f"the package manager decides when the {scripts[0]} script runs"
    if re.search(r"inject-?workspace|install[-_]links", configuration, re.IGNORECASE):
        return "workspace packages are copied into node_modules"
    if any(PurePosixPath(name).name == "node_modules" for name in before):
        return "the source contains node_modules"
    for name in inputs:
        if PurePosixPath(name).name == "package.json" and (reason := _obstacle(source, project, name, before)):
            return reason
    hashes = []
    for name in inputs:
        path = (source / name).resolve()
        if not path.is_relative_to(source.resolve()) or not path.is_file():
            return f"{name} is a link to something else than a file of the source"
        with path.open("rb") as file:
            hashes.append((name, hashlib.file_digest(file, "sha256").hexdigest()))
    return Reuse(digest(hashes, settings), before, scripts)


def _obstacle(source: Path, project: NodeProject, name: str, before: Listing) -> str:
    """Return what makes the install of this package.json depend on other files of the source, or ""."""
    folder = PurePosixPath(name).parent
    is_root = folder == project.folder
    # The install may also belong to a workspace in a directory above.
    if not (is_root or project.package.get("workspaces") or project.pnpm_workspace or folder in project.folder.parents):
        return ""
    try:
        package = json.loads(read_source_file(source, name) or "")
    except ValueError, RecursionError:
        return f"{name} is not valid JSON"
    if not isinstance(package, dict):
        return f"{name} is not a JSON object"
    if folder in project.folder.parents:
        is_workspace = package.get("workspaces") or str(folder / "pnpm-workspace.yaml") in before
        return f"the project is part of the workspace in {name}" if is_workspace else ""
    scripts = table(package, "scripts")
    for script in OTHER_SCRIPTS if is_root else (*OTHER_SCRIPTS, *LATE_SCRIPTS):
        if scripts.get(script) and not re.fullmatch(r"npx (-y |--yes )?only-allow \w+", str(scripts[script])):
            return f"{name} has the script {script}"
    if str(folder / "binding.gyp") in before or (not is_root and package.get("bin")):
        return f"{name} has a native module or programs"
    needs = {key: value for key, value in package.items() if re.search(r"ependencies|overrides|resolutions|pnpm", key)}
    if _LOCAL_DIRECTORY.search(json.dumps(needs)) or re.search(r": \W?(file|link):", project.pnpm_workspace):
        return f"{name} depends on a directory of the source"
    return ""


def save(builds: AppBuilds, source: Path, reuse: Reuse, builder: int | None) -> str:
    """Save what the install added to the source; return the reason if that is not possible, or ""."""
    remove_tree(builds.modules)
    if source.is_symlink() or not source.is_dir():
        return "the install removed the source"
    after = dict(_walk(source))
    added = [name for name in after if _is_new_entry(name, reuse.before)]
    for name, facts in reuse.before.items():
        if after.get(name) != facts and not (name in after and PurePosixPath(name).name in REWRITTEN):
            return f"the install changed {name}"
    for name in added:
        last = PurePosixPath(name).name
        if not (last in ("node_modules", *LOCK_FILES) or last.startswith(".") or _INPUT.search(name)):
            return f"the install created {name}"
    size = sum(facts[1] for name, facts in after.items() if name not in reuse.before)
    if size > CACHE_BYTES_MAX:
        return f"they take more than {CACHE_BYTES_MAX >> 30} GiB"
    if reader := _possible_reader(source, after):
        return f"the install script of {reader} may read the project"
    seal(source, builder)  # removes what the daemon must not read, such as pipes and links to others' files
    files = builds.modules / "files"
    builds.modules.mkdir(mode=0o700)
    files.mkdir()
    added = [name for name in added if os.path.lexists(source / name)]
    for name in added:
        (files / name).parent.mkdir(parents=True, exist_ok=True)
        copy_entry(source / name, files / name, None)
    if builder is not None:
        give_tree(source, builder)
    listing, path = dict(_walk(files)), os.fsencode(source)
    with_path = [name for name, (mode, _, _) in listing.items() if stat.S_ISREG(mode) and _contains(files / name, path)]
    record = {"key": reuse.key, "source": str(source), "added": added, "with_path": with_path}
    builds.modules_size.write_text(str(size))
    (builds.modules / RECORD).write_text(json.dumps(record | {"listing": digest(sorted(listing.items()))}))
    return ""


def _possible_reader(source: Path, installed: Listing) -> str:
    """Return a dependency whose install script may read any file of the project, or ""."""
    for path in installed:
        found = _DEPENDENCY.search(path)
        if found is None or found["name"] in SELF_CONTAINED:
            continue
        try:
            package = json.loads(read_source_file(source, path) or "")
        except ValueError, RecursionError:
            continue  # a test's fixture, whose scripts no package manager can have run
        scripts = table(package, "scripts") if isinstance(package, dict) else {}
        for script in filter(None, map(scripts.get, ("preinstall", "install", "postinstall"))):
            if not all(_BUILDS_ITSELF.fullmatch(command.strip()) for command in re.split(r"&&|\|\|", str(script))):
                return found["name"]
    return ""


def restore(builds: AppBuilds, source: Path, reuse: Reuse, builder: int | None) -> bool:
    """Copy the saved install into a source that no step has changed; False if none fits, or it was altered."""
    files = builds.modules / "files"
    try:
        record = json.loads((builds.modules / RECORD).read_bytes())
        if record["key"] != reuse.key or record["listing"] != digest(sorted(_walk(files))):
            return False
    except FileNotFoundError, ValueError:
        return False
    old, new = os.fsencode(record["source"]), os.fsencode(source)
    if len(old) != len(new) or not all(_is_new_entry(name, reuse.before) for name in record["added"]):
        return False
    for name in record["added"]:
        copy_entry(files / name, source / name, builder)
    # pnpm's launchers and some generated files name the source's path. Its length is the same in every build.
    for name in record["with_path"]:
        (source / name).write_bytes((source / name).read_bytes().replace(old, new))
    os.utime(builds.modules_size)
    return True


def _is_new_entry(name: str, before: Listing) -> bool:
    """Check that the source lacks this path, and has a directory for it."""
    parent = name.rpartition("/")[0]
    return name not in before and (not parent or (parent in before and stat.S_ISDIR(before[parent][0])))


def _walk(root: Path) -> Iterator[tuple[str, tuple[int, int, int]]]:
    waiting = [""]
    while waiting:
        prefix = waiting.pop()
        with os.scandir(root / prefix) as entries:
            for entry in entries:
                status = entry.stat(follow_symlinks=False)
                if stat.S_ISDIR(status.st_mode):
                    waiting.append(f"{prefix}{entry.name}/")
                    yield prefix + entry.name, (stat.S_IFDIR, 0, 0)
                else:
                    yield prefix + entry.name, (status.st_mode, status.st_size, status.st_mtime_ns)


def _contains(path: Path, text: bytes) -> bool:
    with path.open("rb", buffering=0) as file:
        tail = b""
        while chunk := file.read(CHUNK_BYTES):
            if text in chunk or text in tail + chunk[: len(text)]:
                return True
            tail = chunk[-len(text) :]
    return False
