"""The installs and builds of a project's other parts, and the warnings about those that the app leaves out."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Sequence

from daemon.apps.detection import node_app, python_app
from daemon.apps.detection.build_steps import Step, joined, read_steps, sort_steps
from daemon.apps.detection.config_files import read_json, table
from daemon.apps.detection.entry_points import uses_bun
from daemon.apps.detection.front_end import add_front_end
from daemon.apps.detection.layout import FAN_OUT, describe, entry_name
from daemon.apps.detection.parts import Part, find_parts, script_text, top_part
from daemon.apps.detection.project import Choice, Draft, Project
from daemon.apps.detection.service import Service
from scheduler.manifest.manifest import BUN_LOCKS, INSTALLS_MAX


def add_parts(project: Project, inner: Project, draft: Draft, service: Service) -> list[Project]:
    """Install and build what the app needs besides its own folder. Return the folders of its Node.js parts.

    The draft's paths and commands must be relative to the project already.
    """
    folder, top = inner.prefix.rstrip("/") or ".", top_part(project)
    parts = [*filter(None, [top]), *find_parts(project)]
    main = next((part for part in parts if (part.folder, part.language) == (folder, draft.language)), None)
    others = [part for part in parts if part != main]
    if service.build is not None:  # render.yaml says what to build, and which services there are
        return []
    commands = _commands(draft, top)
    needed = _needed(project, draft, folder, main, others, commands)
    modules = re.findall(r"\S+\.py", draft.choices["command"].reason) if "command" in draft.choices else []
    started = " ".join([commands, *modules, draft.front])
    _warn_of_unused(draft, parts, [part for part in others if not part.is_named_in(started)])
    if main and main.listener and "runtime" in draft.choices:
        draft.warnings.append(
            f"{main.file} depends on the server {main.listener}, but only the built files are served; "
            "to run the server, name its file with --entry"
        )
    prebuilt = _prebuilt(project, draft, needed, top) if folder == "." else []
    node_parts = [part for part in needed if part.language == "nodejs" and part not in prebuilt]
    _install(project, draft, main if draft.language == "nodejs" else None, node_parts)
    _install_python(inner, draft)
    _build(project, draft, main, top, node_parts)
    if "runtime" not in draft.choices and not (service.is_worker or service.is_private):
        sites = [part for part in (main, *needed) if part and part.site]
        add_front_end(project, inner, draft, sites, renders_pages=bool(draft.front or (main and main.renders_pages)))
    return [project.within(part.folder) for part in node_parts]


def add_library_database(project: Project, draft: Draft) -> None:
    """Give a Node.js server the database that one of the project's own libraries connects to."""
    if draft.language != "nodejs" or "runtime" in draft.choices:
        return
    waiting = {part.name: part for part in find_parts(project) if part.name and part.role == "library"}
    while used := sorted(waiting.keys() & set(draft.dependencies)):
        part = waiting.pop(used[0])
        node_app.detect_node(project.within(part.folder), own := Draft("true", True))
        draft.dependencies = {*draft.dependencies, *part.package.names}
        if "database" in own.choices and "database" not in draft.choices:
            draft.add_database(f"{part.folder} uses PostgreSQL; the app gets DATABASE_URL")


def _commands(draft: Draft, top: Part | None) -> str:
    """Return the start command, with the scripts at the top that it runs."""
    command = draft.text("command")
    called = [] if command.startswith("cd ") else re.findall(r"\b(?:npm|yarn|pnpm|bun)(?: run)? ([\w:-]+)", command)
    return f"{command}\n{script_text(top.package.scripts, *called) if top else ''}"


def _needed(
    project: Project, draft: Draft, folder: str, main: Part | None, others: Sequence[Part], commands: str
) -> list[Part]:
    """List the front ends, the parts that the commands name, and their libraries. A library precedes its users."""

    def is_wanted(part: Part) -> bool:
        if "runtime" in draft.choices:
            return False
        if part.folder in (".", folder) and part.language == "nodejs":
            has_packages = table(read_json(project, part.file).get("dependencies"))
            runs_tools = part.folder == "." and not commands.startswith("cd ") and draft.language == "nodejs"
            return bool(part.builds or has_packages or (runs_tools and part.package.names))
        if (part.folder, part.language) == (draft.front, "nodejs"):
            return True
        is_shared = re.fullmatch(r"shared|common", part.folder) and not part.workspace
        return bool(part.role in ("site", "assets") or is_shared or part.is_named_in(commands))

    by_name = {part.name: part for part in others if part.name and (part.workspace or part.role == "library")}
    ordered: list[Part] = []

    def visit(part: Part, above: tuple[Part, ...]) -> None:
        for name in sorted(part.package.names & by_name.keys()):
            if by_name[name] not in (*above, part, *ordered):
                visit(by_name[name], (*above, part))
        if part not in ordered and part != main:
            ordered.append(part)

    for part in (*sorted(filter(is_wanted, others), key=lambda one: one.role != "library"), *filter(None, [main])):
        visit(part, ())
    return ordered


def _prebuilt(project: Project, draft: Draft, needed: Sequence[Part], top: Part | None) -> list[Part]:
    """List the front ends whose output is in the source. Such a project works without a build, which might fail."""
    built = script_text(top.package.scripts, *top.builds) if top else ""
    found = []
    for part in needed:
        is_own = part.language and not part.workspace and not part.is_named_in(built)
        if is_own and part.site and f"{part.site.root}/index.html" in project.all_paths:
            if _is_ignored(project, part.folder, part.site.root):
                continue
            found.append(part)
            draft.warnings.append(
                f"{part.site.root} is in the source, and is used as it is; to have it built, add it to .gitignore"
            )
    return found


def _is_ignored(project: Project, folder: str, output: str) -> bool:
    """Check whether a .gitignore names a part's output. Git may still track an old copy, which a build replaces."""
    line = re.compile(rf"(?m)^([\w.*/-]*/)?{re.escape(posixpath.basename(output))}(/\**)? *$")
    return any(line.search(project.text(posixpath.normpath(f"{place}/.gitignore"))) for place in (folder, "."))


def _warn_of_unused(draft: Draft, parts: Sequence[Part], unused: Sequence[Part]) -> None:
    for part in (one for one in unused if one.role == "server"):
        entry = entry_name(part, parts)
        suffix = re.sub(r"[^a-z0-9]+", "-", posixpath.basename(part.folder).lower()).strip("-") or "server"
        draft.warnings.append(
            f"this app does not start the {describe(part)} of {entry}; to run it as another app, use "
            f"`freecloud deploy --entry {entry} --name {draft.text('name')}-{suffix}`"
        )


def _list_of(project: Project, part: Part) -> str:
    """Return the file that installs a part's packages."""
    inner = project.within(part.workspace or part.folder)
    if (lock := inner.first(*BUN_LOCKS)) and not inner.first(*node_app.LOCK_FILES):
        package = node_app.read_package(inner)
        calls_bun = re.search(r"\bbunx?\b", " ".join(package.scripts.values()))
        if part.workspace or calls_bun or uses_bun(inner, package) or "workspaces" in read_json(inner, "package.json"):
            return inner.prefix + lock
    is_unlocked = not inner.first(*node_app.LOCK_FILES)
    has_members = re.search(r"(?m)^packages:", inner.text("pnpm-workspace.yaml")) if is_unlocked else None
    return inner.prefix + ("pnpm-workspace.yaml" if has_members else "package.json")


def _install(project: Project, draft: Draft, main: Part | None, needed: Sequence[Part]) -> None:
    if main and (main.workspace or "install" in draft.choices):
        reason = "it lists the Node.js packages" + " of the whole workspace" * bool(main.workspace)
        draft.choose("install", _list_of(project, main), reason)
    lists = [_list_of(project, part) for part in needed if part.package.names or part.workspace]
    lists = [file for file in dict.fromkeys(lists) if file != draft.text("install")]
    draft.extend("also_install", lists[:INSTALLS_MAX], "the project's other lists of packages")
    if left := lists[INSTALLS_MAX:]:
        draft.warnings.append(f"the packages of {', '.join(left)} are not installed; the limit is {INSTALLS_MAX} lists")
    draft.other_files.pop("package.json", None)


def _install_python(inner: Project, draft: Draft) -> None:
    """Install the requirements beside a server of another language, and name a Python server that stays unused."""
    if draft.language == "python" or "runtime" in draft.choices or "requirements.txt" not in draft.other_files:
        return
    del draft.other_files["requirements.txt"]
    python_app.detect_python(inner, other := Draft("", False))
    if other.dependencies:
        draft.setup.append(Choice("pip install -r requirements.txt", "the project also lists Python packages"))
    if other.is_runnable:
        draft.warnings.append(f"the project also has {other.summary}, which starts with `{other.text('command')}`")


def _manager(project: Project, part: Part) -> str:
    if (file := _list_of(project, part)).endswith("package.json"):
        return node_app.package_manager(project.within(part.workspace or part.folder))
    return "bun" if file.endswith(BUN_LOCKS) else "pnpm"


def _build(project: Project, draft: Draft, main: Part | None, top: Part | None, needed: Sequence[Part]) -> None:
    """Build the other parts before the app's own. A build script at the top replaces those that it runs."""
    uses_top = top is not None and bool(top.builds) and (top == main or top in needed or bool(main and main.workspace))
    text = script_text(top.package.scripts, *top.builds) if top and uses_top else ""
    is_fan_out = bool(FAN_OUT.search(text)) and not re.search(r"(--filter|-F)[ =](?!\S*\*)", text)
    if top and top != main and "runtime" in draft.choices and not is_fan_out:
        uses_top, text = False, ""

    def is_covered(part: Part) -> bool:
        return (is_fan_out and part.workspace == ".") or ("build" in text and part.is_named_in(text))

    built = [part for part in needed if part != top and part.builds and not is_covered(part)]
    built += [top] if top and uses_top and top != main else []
    steps = [_step(project, draft, part) for part in built]
    reasons = [f"it builds {', '.join(part.file if part.folder == '.' else part.folder for part in built)}"] * bool(
        built
    )
    if main and main.language == "nodejs" and (manager := _manager(project, main)) != "npm":
        for key in ("build", *["command"] * (manager == "yarn" and ".yarnrc.yml" in project.paths)):
            draft.rewrite(key, lambda command: re.sub(r"(^|&& )npm (?=run|start)", rf"\1{manager} ", command))
    if "build" in draft.choices and not (main and main != top and main.language == "nodejs" and is_covered(main)):
        steps.append(draft.text("build"))
        reasons.append(draft.choices["build"].reason)
    if built:
        draft.choose("build", " && ".join(steps), "; ".join(reasons))


def _step(project: Project, draft: Draft, part: Part) -> str:
    """Return the command that builds a part. Steps that need the database become the release command."""
    command = " && ".join(f"{_manager(project, part)} run {script}" for script in part.builds)
    build, release = sort_steps(draft, read_steps(project, part.folder, command))
    if release and "release_command" not in draft.choices:
        draft.choose("release_command", joined(release), "from the build script; a build cannot reach the database")
    if release and build and part.folder != ".":
        build.insert(0, Step(part.folder, 'export PATH="$PWD/node_modules/.bin:$PATH"'))
    text = (joined(build) or "true") if release else joined([Step(part.folder, command)])
    return f"({text})" if "cd " in text else text
