"""Reads a Node.js project, and chooses its package manager and that manager's version. Blocks."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping, Sequence
from pathlib import Path, PurePosixPath
from typing import Any

from mesh.dataclass import dataclass
from mesh.text_files import encoding_of, parse_nested
from scheduler.builds.workspace import build_error, read_source_file
from scheduler.manifest.manifest import BUN_LOCKS

LOCK_FILES = {"npm-shrinkwrap.json": "npm", "package-lock.json": "npm", "pnpm-lock.yaml": "pnpm", "yarn.lock": "yarn"}
MANAGERS = ("pnpm", "yarn", "bun")
LOCK_BYTES_READ = 1 << 20

PNPM_FOR_LOCK = {"5.1": "5", "5.2": "5", "5.3": "6", "5.4": "7", "6.0": "8", "6.1": "8"}
YARN_FOR_LOCK = {"4": "2", "5": "3.1", "6": "3", "7": "3", "8": ">=4.0.0 <4.14.0", "9": "4.14"}
"""By the lock file's format. Another version would rewrite the file, which a frozen install refuses."""

_RANGE = re.compile(r"[\d<>=^~*][\w .<>=^~*|-]{0,100}")
_PNPM_10_SETTINGS = re.compile(r"(?m)^(?!packages:|catalogs?:)\w+:")
_PNPM_10_LOCK = re.compile(r"Checksum: sha256-|hash: [0-9a-f]{64}")


@dataclass(frozen=True, slots=True)
class NodeProject:
    folder: PurePosixPath
    package: Mapping[str, Any]  # package.json
    manager: str
    lock: str  # the file's name; "": it has none
    locked: str  # the start of that file
    configuration: str  # the text of its .npmrc and .yarnrc.yml
    pnpm_workspace: str  # the text of its pnpm-workspace.yaml
    is_frozen: bool = True  # an install may not change the lock file

    @property
    def is_berry(self) -> bool:
        """Whether it uses Yarn 2 or later."""
        if self.lock == "yarn.lock":
            return "\n__metadata:" in f"\n{self.locked}"
        name, version = declared_manager(self.package)
        return name == self.manager == "yarn" and not re.match(r"\D*[01]\b|$", version)

    @property
    def uses_pnp(self) -> bool:
        return self.is_berry and not re.search(r"(?m)^nodeLinker:\s*\W?(node-modules|pnpm)", self.configuration)

    @property
    def scripts(self) -> Mapping[str, Any]:
        return table(self.package, "scripts")

    @property
    def arguments(self) -> tuple[str, ...]:
        """The install command. It includes devDependencies, which the build needs."""
        is_locked = bool(self.lock) and self.is_frozen
        frozen = ("--frozen-lockfile",) if is_locked else ()
        if self.manager == "npm":
            return "ci" if is_locked else "install", "--include=dev"
        if self.manager == "bun":  # not frozen: it refuses a lock file that another of its versions would reformat
            return "install", "--backend=copyfile", "--no-progress"
        if self.manager == "pnpm":
            frozen = frozen if self.is_frozen else ("--no-frozen-lockfile",)  # it is the default if CI is set
            return "install", *frozen, "--prod=false", "--package-import-method=clone-or-copy"
        if self.is_berry:
            return "install", "--immutable" if is_locked else "--no-immutable"
        return "install", *frozen, "--production=false", "--non-interactive", "--no-progress"


def table(document: Mapping[str, Any], key: str) -> Mapping[str, Any]:
    value = document.get(key)
    return value if isinstance(value, dict) else {}


def read_node_project(source: Path, install: str) -> NodeProject:
    folder, named = PurePosixPath(install).parent, PurePosixPath(install).name
    install = str(folder / "package.json")
    try:
        package = parse_nested(json.loads, read_source_file(source, install) or "")
    except ValueError as error:
        raise build_error(f"{install} is not valid JSON: {error}") from error
    if not isinstance(package, dict):
        raise build_error(f"{install} must contain a JSON object")
    declared = str(package.get("packageManager", "")).partition("@")[0]
    present = [name for name in LOCK_FILES if _is_own_file(source, source / folder / name)]
    lock = next((name for name in present if LOCK_FILES[name] == declared), present[0] if present else "")
    manager, locked = LOCK_FILES.get(lock, "npm"), ""
    npmrc, yarnrc, workspace = (
        read_source_file(source, str(folder / name)) or "" for name in (".npmrc", ".yarnrc.yml", "pnpm-workspace.yaml")
    )
    if named in BUN_LOCKS:
        manager, lock = "bun", named
    elif named == "pnpm-workspace.yaml" and lock != "pnpm-lock.yaml":
        manager, lock = "pnpm", ""
    elif lock:
        with (source / folder / lock).open("rb") as file:
            start = file.read(LOCK_BYTES_READ)
        locked = start.decode(encoding_of(start), "replace")
    elif re.search(r'": "(workspace|catalog):', json.dumps(package)):  # npm cannot install these
        manager = declared if declared in ("pnpm", "yarn") else "pnpm" if workspace else "npm"
    return NodeProject(folder, package, manager, lock, locked, f"{npmrc}\n{yarnrc}", workspace)


def bun_formats(source: Path, installed: Sequence[str]) -> list[str]:
    """List the formats of the bun.lock files at the top of a source and beside these files."""
    names = {str(PurePosixPath(name).with_name("bun.lock")) for name in ("bun.lock", *installed)}
    texts = (read_source_file(source, name) or "" for name in names)
    return sorted({found[1] for text in texts if (found := re.search(r'"lockfileVersion": *(\d+)', text))})


def _is_own_file(source: Path, path: Path) -> bool:
    """Check that a file is inside the source, where an earlier step may have left a link."""
    return path.is_file() and path.resolve().is_relative_to(source.resolve())


def declared_manager(package: Mapping[str, Any]) -> tuple[str, str]:
    """Return the name and version in `packageManager` or `devEngines`; "" for what is not given."""
    if declared := package.get("packageManager"):
        name, _, version = str(declared).partition("@")
        return name, version.partition("+")[0].removeprefix("v")
    engine = table(table(package, "devEngines"), "packageManager")
    return str(engine.get("name", "")), str(engine.get("version", "")).partition("+")[0]


def declared_hash(project: NodeProject, package: str) -> tuple[str, str] | None:
    """Return the algorithm and the digest that `packageManager` gives for this npm package's archive, if any."""
    declared, _, suffix = str(project.package.get("packageManager", "")).partition("+")
    found = re.fullmatch(r"(sha(?:1|224|256|384|512))\.([0-9a-f]+)", suffix)
    return (found[1], found[2]) if found and declared == package else None


def manager_package(project: NodeProject, manager: str) -> str:
    """Return the npm package that provides this manager, with the version or range that the project needs."""
    name, version = declared_manager(project.package)
    if name != manager:
        version = ""
    if version and not _RANGE.fullmatch(version):
        raise build_error(f"packageManager in package.json must name a version of {manager}, not {version[:100]!r}")
    if manager == "yarn":
        return _yarn_package(project, version)
    engine = str(table(project.package, "engines").get(manager, ""))
    # An open range such as ">=8" would select the newest version, which may not read the lock file.
    if not version and _RANGE.fullmatch(engine) and not re.search(r"[>*|]", engine):
        version = engine
    return f"{manager}@{version or (_pnpm_version(project, engine) if manager == 'pnpm' else '1')}"


def _pnpm_version(project: NodeProject, engine: str) -> str:
    found = re.search(r"(?m)^lockfileVersion: *\W?([\d.]+)", project.locked)
    if found and found[1] in PNPM_FOR_LOCK:
        return PNPM_FOR_LOCK[found[1]]
    # Versions from 9 on share a format. Only 9 runs the dependencies' install scripts without being told to.
    has_settings = _PNPM_10_SETTINGS.search(project.pnpm_workspace) or _PNPM_10_LOCK.search(project.locked)
    major = 11 if project.locked.startswith("---") else 10 if has_settings else 9
    lowest = re.match(r">=? *(\d{1,3})", engine)
    return str(max(major, int(lowest[1]) if lowest else 0))


def _yarn_package(project: NodeProject, version: str) -> str:
    if re.search(r"(?m)^yarnPath:", project.configuration):
        return "yarn@1"  # it runs the release that the project contains
    if re.match(r"\D*[01]\b", version) or not (version or project.is_berry):
        return f"yarn@{version or 1}"
    if exact := re.fullmatch(r"(\d+)\.\d+\.\d+", version):  # a few releases were never published to npm
        version = f">={exact[1]}.0.0 <={version}"
    found = re.search(r"__metadata:\s+version: (\d+)", project.locked)
    return f"@yarnpkg/cli-dist@{version or YARN_FOR_LOCK.get(found[1] if found else '', 'latest')}"
