"""Finds out that an app's dependencies need a newer Python or Node.js, and remembers that for its builds. Blocks.

    builds/APP/versions.json   a list of [release, language, range]; each applies from that release on

This serves `raise_versions`. A need narrows the manifest's `versions`, and is ignored if it contradicts them.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import replace
from itertools import islice
from pathlib import Path, PurePosixPath
from typing import Any

from scheduler.builds.node_project import table
from scheduler.builds.output import as_range, version_complaints
from scheduler.builds.own_versions import node_version
from scheduler.builds.store import AppBuilds
from scheduler.builds.workspace import Workspace, build_error, read_source_file
from scheduler.manifest.version_ranges import Version, in_range, parse_range, parse_version
from scheduler.runtimes.messages import STEP_BEGIN, ReplicaPlan

NEEDS_MAX = 20
LISTS_MAX = 50
DEPENDENCIES_MAX = 500
TITLES = {"python": "Python", "nodejs": "Node.js"}

_NAME = re.compile(r"(@[\w.-]{1,100}/)?\w[\w.-]{0,100}", re.ASCII)


def with_needed_versions(plan: ReplicaPlan, builds: AppBuilds) -> ReplicaPlan:
    """Return the plan with `versions` narrowed by what earlier builds have found out."""
    versions = dict(plan.packages.versions)
    latest = {language: wanted for release, language, wanted in _read(builds) if release <= plan.release}
    for language, wanted in latest.items():
        if both := narrowed(versions.get(language, "*"), wanted):
            versions[language] = both
    if versions == dict(plan.packages.versions):
        return plan
    packages = replace(plan.packages, versions=tuple(sorted(versions.items())), declared=plan.packages.versions)
    return replace(plan, packages=packages)


def check_engines(workspace: Workspace) -> None:
    """Fail the build if it should be repeated with a newer Node.js. Package managers only warn about that."""
    current = _nodejs(workspace)
    floors = [(floor, name) for name, wanted in _engines(workspace) if (floor := floor_above(current, wanted))]
    if not floors:
        return
    floor, name = max(floors)
    need = f"{name} needs Node.js {_text(floor)} or later, and this build has {_text(current)}"
    if _remember(workspace, "nodejs", f">={_text(floor)}", name):
        workspace.log.recent.clear()  # the package manager's warnings may name a lower version
        raise build_error(need, f'set `versions: {{nodejs: ">={_text(floor)}"}}` in app.yaml')
    workspace.log.note(f"{STEP_BEGIN}Warning: {need}")


def learn_from_failure(workspace: Workspace) -> None:
    """Remember the version that the step which has just failed asked for, if it did."""
    for language, written in version_complaints(workspace.log.recent):
        floor = floor_above(_nodejs(workspace), written) if language == "nodejs" else ()
        wanted = as_range(written) if language == "python" else f">={_text(floor)}" if floor else ""
        if language in TITLES and wanted and _remember(workspace, language, wanted, "a dependency"):
            return


def floor_above(current: Version, written: str) -> Version:
    """Return the next version that an npm range allows, or () if it allows this one, or only older ones."""
    floors = []
    for alternative in written[:200].split("||"):
        try:
            wanted = as_range(re.sub(r"(\S+) +- +\S+", r">=\1", alternative))
            clauses = parse_range(wanted)[0]
        except ValueError:  # `*`, or a form that is not understood
            return ()
        if not current or in_range(current, wanted):
            return ()
        floors += [bound for sign, bound in clauses if not sign.startswith("<") and bound > current]
    return min(floors, default=())


def narrowed(declared: str, wanted: str) -> str:
    """Return the versions that lie in both ranges, or "" if there are none. `wanted` has no alternatives."""
    both = "|".join(wanted if one.strip() == "*" else f"{one},{wanted}" for one in declared.split("|"))
    try:
        bounds = [bound for clauses in parse_range(both) for _, bound in clauses]
    except ValueError:  # it has become too long
        return ""
    samples = [(0,), *bounds, *((*bound, 0, 0, 1) for bound in bounds)]
    return both if any(in_range(sample, both) for sample in samples) else ""


def _remember(workspace: Workspace, language: str, wanted: str, subject: str) -> bool:
    """Record a need. Return False if it is known already, or if the manifest rules it out."""
    plan, builds = workspace.plan, workspace.builds
    declared = dict(plan.packages.versions if plan.packages.declared is None else plan.packages.declared)
    both = narrowed(declared.get(language, "*"), wanted)
    if not both or both == dict(plan.packages.versions).get(language) or language in dict(plan.packages.listed):
        return False
    fresh = builds.needed_versions.with_suffix(".new")
    fresh.write_text(json.dumps([*_read(builds), (plan.release, language, wanted)][-NEEDS_MAX:]))
    fresh.rename(builds.needed_versions)
    workspace.log.note(f"{STEP_BEGIN}Building again, because {subject} needs {TITLES[language]} {wanted}")
    return True


def _read(builds: AppBuilds) -> list[tuple[int, str, str]]:
    try:
        stored = json.loads(builds.needed_versions.read_bytes())
    except FileNotFoundError, ValueError:  # after a power cut, the next build finds the need again
        return []
    return [(release, language, wanted) for release, language, wanted in stored]


def _nodejs(workspace: Workspace) -> Version:
    if (prefix := workspace.tools.prefix) and workspace.tools.has_node:
        names = (path.name.removeprefix("nodejs-") for path in prefix.glob("conda-meta/nodejs-[0-9]*.json"))
        return parse_version(next(names, ""))
    return parse_version(node_version(workspace))


def _engines(workspace: Workspace) -> Iterator[tuple[str, str]]:
    """Yield the name and `engines.node` of each direct dependency that is installed, also in workspace members."""
    source = workspace.source
    for folder in islice(_folders(source), LISTS_MAX):
        package = _package(source, folder)
        names = [*table(package, "dependencies"), *table(package, "devDependencies")][:DEPENDENCIES_MAX]
        for name in filter(_NAME.fullmatch, names):
            copies = (_package(source, above / "node_modules" / name) for above in (folder, *folder.parents))
            if isinstance(wanted := table(next(filter(None, copies), {}), "engines").get("node"), str):
                yield name, wanted


def _folders(source: Path) -> Iterator[PurePosixPath]:
    for pattern in ("package.json", "*/package.json", "*/*/package.json"):
        found = (PurePosixPath(path.parent.relative_to(source)) for path in source.glob(pattern))
        yield from sorted(folder for folder in found if not re.search(r"(^|/)(node_modules|\.\w)", str(folder)))


def _package(source: Path, folder: PurePosixPath) -> dict[str, Any]:
    with suppress(ValueError, RecursionError, RuntimeError):  # the install has reported a file that matters
        if isinstance(document := json.loads(read_source_file(source, str(folder / "package.json")) or ""), dict):
            return document
    return {}


def _text(version: Version) -> str:
    return ".".join(map(str, version))
