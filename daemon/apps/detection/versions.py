"""The choice of `versions` from the files in which projects name their Python, Node.js or Go."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from itertools import chain
from typing import NamedTuple

from daemon.apps.detection.config_files import at, read_json, read_toml, string, table
from daemon.apps.detection.project import Draft, Project
from daemon.apps.detection.python_packages import read_packages, workspace_members
from daemon.apps.detection.version_syntax import (
    at_least,
    go_range,
    intersection,
    is_exact,
    node_range,
    overlaps,
    python_pin,
    python_range,
)
from mesh.errors import UsageError
from scheduler.manifest.version_ranges import parse_version

TITLES = {"python": "Python", "nodejs": "Node.js", "go": "Go"}
VARIABLES = {"PYTHON_VERSION": "python", "NODE_VERSION": "nodejs", "GO_VERSION": "go", "GOVERSION": "go"}
"""The variables with which other platforms choose a version."""

PIN_FILES = {
    "python": (".python-version", "runtime.txt"),
    "nodejs": (".node-version", ".nvmrc"),
    "go": (".go-version",),
}
TOOL_NAMES = {"python": "python", "nodejs": "node(?:js)?", "go": "go(?:lang)?"}
PIN_SYNTAX = {"python": python_pin, "nodejs": node_range, "go": go_range}

FLOORS = {
    "python": (("audioop-lts", 0, "3.13"), ("django", 6, "3.12")),
    "nodejs": (
        ("astro", 6, "22.12"),
        ("vite", 7, "20.19"),
        ("next", 16, "20.19"),
        ("nuxt", 4, "20.19"),
        ("prisma", 7, "20.19"),
        ("@angular/core", 20, "20.19"),
        ("@nestjs/core", 11, "20"),
        ("fastify", 5, "20"),
        ("react-router", 7, "20"),
        ("next", 15, "18.18"),
        ("vite", 5, "18"),
        ("express", 5, "18"),
    ),
    "go": (),
}
"""A package, its major version, and the oldest runtime that supports it. The highest runtime comes first.

It need not be complete, because a node reads what the installed dependencies need.
"""


class Wish(NamedTuple):
    """A version or range as a project wrote it."""

    text: str
    place: str
    translate: Callable[[str], str]


def choose_version(
    folders: Sequence[Project], draft: Draft, language: str, given: Mapping[str, Wish], parts: Sequence[Project] = ()
) -> None:
    """Add a language to `versions`. The project's own range narrows a pinned version, or replaces it.

    Args:
        folders: The app's folder, then the project's if that is another.
        given: The versions that render.yaml or app.json set, by language.
        parts: Further folders whose dependencies must run on the same version.
    """
    pins = chain([given[language]] if language in given else [], *(_pins(project, language) for project in folders))
    wanted, reason = _first_usable(pins, draft, language)
    allowed, place = _first_usable(_ranges(folders[0], language), draft, language)
    if wanted and allowed and not overlaps(wanted, allowed):
        draft.warnings.append(
            f"{reason} asks for {TITLES[language]} {wanted}, but {place} needs {allowed}, which is used"
        )
        wanted = ""
    if not wanted or (wanted == "*" and allowed):
        wanted, reason = allowed, place
    elif allowed and (narrowed := intersection(wanted, allowed)) != wanted:
        wanted, reason = narrowed, f"{reason} and {place}"
    reason = f"from {reason}" if wanted else "a node without it downloads it"
    floors = filter(None, (_floor(folder, draft, language) for folder in (folders[0], *parts)))
    floor = max(floors, key=lambda one: parse_version(one[1]), default=None)
    if floor and (raised := at_least(wanted or "*", floor[1])) != wanted:
        wanted, reason = raised, f"{reason}, and " * bool(wanted) + f"{floor[0]} needs {TITLES[language]} {floor[1]}"
    if wanted or language != "python":  # every node has a Python
        draft.extend("versions", {language: wanted or "*"}, reason)


def allow_other_nodejs(project: Project, installed: Project, draft: Draft) -> None:
    """Switch off the package manager's check of an exact `engines.node`, because `versions` allows later releases.

    Args:
        installed: The folder that has the lock file.
    """
    document = read_json(installed, "package.json")
    engine = string(at(read_json(project, "package.json"), "engines", "node") or at(document, "engines", "node"))
    if not is_exact(engine):
        return
    declared, variables = string(document.get("packageManager")), {}
    calls_yarn = re.search(r"\byarn\b", f"{declared} {document.get('scripts')} {draft.text('build')}")
    if "yarn.lock" in installed.paths or calls_yarn:
        is_berry = ".yarnrc.yml" in installed.paths or re.match(r"yarn@(?![01]\b)", declared)
        if not is_berry and "\n__metadata:" not in f"\n{installed.text('yarn.lock')}":  # Yarn 2 refuses the variable
            variables["YARN_IGNORE_ENGINES"] = "true"
    if re.search(r"(?m)^[ \t]*+engine-strict\b(?! *= *false)", installed.text(".npmrc")):
        variables["NPM_CONFIG_ENGINE_STRICT"] = "false"
    draft.extend("env", variables, f"`engines` names Node.js {engine}, and a later release may be used")
    if re.search(r"(?m)^engineStrict: *true", installed.text("pnpm-workspace.yaml")):  # no variable overrides this
        exact = {"nodejs": engine.lower().lstrip("= v")}
        draft.choose("versions", draft.pairs("versions") | exact, "from engines, which pnpm-workspace.yaml enforces")


def names_version(draft: Draft) -> bool:
    """Return whether one of the project's files gave the draft's `versions`."""
    return "versions" in draft.choices and "from " in draft.choices["versions"].reason


def _first_usable(wishes: Iterator[Wish], draft: Draft, language: str) -> tuple[str, str]:
    try:
        for text, place, translate in (wish for wish in wishes if wish.text):
            try:
                return translate(text), place
            except ValueError:
                draft.warnings.append(
                    f"ignoring {text[:60]!r} in {place}, which is not a version of {TITLES[language]}"
                )
    except UsageError as error:  # the install may not need that file
        draft.warnings.append(f"cannot look for a version of {TITLES[language]} in {error.what}")
    return "", ""


def _pins(project: Project, language: str) -> Iterator[Wish]:
    translate = PIN_SYNTAX[language]
    project.need([*PIN_FILES[language], ".tool-versions", "mise.toml", ".mise.toml"])
    for path in PIN_FILES[language]:
        lines = (line.partition("#")[0].strip().strip("\"'").strip() for line in project.text(path).split("\n"))
        yield Wish(next(filter(None, lines), ""), project.prefix + path, translate)
    if language == "nodejs":
        yield Wish(string(at(read_json(project, "package.json"), "volta", "node")), "volta in package.json", translate)
    for path in (".tool-versions", "mise.toml", ".mise.toml"):
        line = rf"""^[ \t]*+{TOOL_NAMES[language]}[ \t=]++[\["']*+([^\s#"'{{]+)"""
        if found := re.search(line, project.text(path), re.MULTILINE):
            yield Wish(found[1], project.prefix + path, translate)
    if language == "python":
        requires = table(read_toml(project, "Pipfile").get("requires"))
        yield Wish(string(requires.get("python_full_version") or requires.get("python_version")), "Pipfile", translate)
    if language == "go" and (found := re.search(r"^toolchain[ \t]+(go\S+)", project.text("go.mod"), re.MULTILINE)):
        yield Wish(found[1], "toolchain in go.mod", translate)


def _ranges(project: Project, language: str) -> Iterator[Wish]:
    if language == "nodejs":
        document = read_json(project, "package.json")
        yield Wish(string(at(document, "engines", "node")), "engines in package.json", node_range)
    elif language == "go":
        found = re.search(r"^[ \t]*+go[ \t]+([^\s/]+)", project.text("go.mod"), re.MULTILINE)
        yield Wish(found[1] if found else "", "go.mod", go_range)
    elif "uv.lock" in project.paths or "python" in project.text("pyproject.toml"):
        for path in ("pyproject.toml", *(f"{member}/pyproject.toml" for member in workspace_members(project))):
            document = read_toml(project, path)
            yield Wish(string(at(document, "project", "requires-python")), f"requires-python in {path}", python_range)
            yield Wish(string(at(document, "tool", "poetry", "dependencies", "python")), path, python_range)
        if found := re.search(r'^requires-python = "(.*)"', project.text("uv.lock"), re.MULTILINE):
            yield Wish(found[1], "uv.lock", python_range)


def _floor(project: Project, draft: Draft, language: str) -> tuple[str, str] | None:
    """Return a dependency whose lowest allowed version needs a recent runtime, and that runtime's version."""
    lowest: dict[str, str] = {}
    if language == "python":
        for line in read_packages(project).lines:
            if (found := re.match(r"\s*([\w.-]++)(?:\s*\[[^\]]*\])?([^;#]*)(;?)", line)) and not found[3]:
                lowest[found[1].lower().replace("_", "-")] = found[2]
    elif language == "nodejs":
        document = read_json(project, "package.json")
        for key in ("dependencies", "devDependencies"):
            lowest |= {name: string(text) for name, text in table(document.get(key)).items()}
    for name, major, floor in FLOORS[language]:
        bound = re.search(r"(?:^|[,(])\s*+(?:[=>~^]=?)?\s*+(\d[\d.]*)", lowest.get(name, ""))
        if name in lowest and parse_version(bound[1] if bound else "0") >= (major,):
            return f"{name} {major}" if major else name, floor
    return None
