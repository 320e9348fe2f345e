"""The choice of the part of a project that the app runs, and of its entry point if nothing names one."""

from __future__ import annotations

import copy
import posixpath
import re
from collections.abc import Callable, Sequence
from typing import NamedTuple

from daemon.apps.detection import node_app
from daemon.apps.detection.config_files import at, parse_yaml, string, table
from daemon.apps.detection.container_app import COMPOSE_FILES, DOCKERFILES, Source
from daemon.apps.detection.entry_points import (
    SCRIPT_SUFFIXES,
    Entry,
    SeveralEntries,
    file_entry,
    node_entries,
    python_entries,
)
from daemon.apps.detection.languages import COMMANDS, PACKAGE_FILES, by_language
from daemon.apps.detection.parts import BACK_FOLDER, FRONT_FOLDER, LISTS, Part, find_parts, script_text, top_part
from daemon.apps.detection.procfile import parse_procfile
from daemon.apps.detection.project import PROCFILES, PYTHON_FILES, Draft, Project, inner_folder
from daemon.apps.detection.server_files import OTHER_LANGUAGES
from daemon.apps.detection.service import Service
from mesh.errors import UsageError
from scheduler.manifest.masking import masked_text
from scheduler.runtimes.command import FRONT_PROGRAM

FAN_OUT = re.compile(
    r"\b(turbo|nx|lerna|wsrun)\b|\bpnpm\b.* (-r|--recursive)\b|--workspaces\b| -ws\b|\bworkspaces (foreach|run)\b|"
    r"--filter[ =]\W?[\w@./]*\*"
)
"""Matches a command that runs a script in all members of a workspace."""

_SUPPORTING_IMAGE = re.compile(
    r"postgres|postgis|pgvector|pgadmin|adminer|mysql|mariadb|mongo|redis|valkey|rabbitmq|minio|mail(hog|pit|catcher)"
)

Found = tuple[Draft, Project]
"""A draft, and the folder that its paths are relative to."""


class Search(NamedTuple):
    """The fixed inputs of the search for a project's app."""

    project: Project
    service: Service
    source: Source
    detect: Callable[[Service], Found]


def find_app(project: Project, service: Service, source: Source, database: bool, may_start: bool) -> Found:
    """Apply `by_language` to the top folder, or to the part or the entry point that fits better.

    Raises:
        SeveralEntries: The user has to choose.
    """
    search = Search(project, service, source, lambda one: by_language(project, one, database, may_start=may_start))
    if service.build is not None or service.folder != "." or service.language:
        if source.entry:
            why = f"{service.file} says how to start it"
            raise UsageError("--entry does not apply to this app", why=why, hint="set `command` in app.yaml")
        return search.detect(service)
    if source.entry:
        return _named(search, source.entry)
    is_single = "cd " in source.command and (FRONT_PROGRAM not in source.command or " --root " in source.command)
    if is_single and not service.command:  # the app keeps the part that `--entry` chose
        for part in find_parts(project):
            if part.role == "server" and f"cd {part.folder} && " in source.command:
                return _in_part(search, part.folder, part.language)
    try:
        found = search.detect(service)
    except UsageError as error:
        if error.stable_code != "detect.unknown" or (source.kind == "auto" and prefers_container(project)):
            raise
        if (guessed := _without_start(search)) is None:
            raise
        return guessed
    if source.kind == "site":
        return found
    return _behind_site(search, found) if "runtime" in found[0].choices else _behind_start(search, found)


def prefers_container(project: Project) -> bool:
    """Return whether the project has a Dockerfile, or a compose file that starts more than databases and the like."""
    if (file := project.first(*COMPOSE_FILES)) and not project.first(*DOCKERFILES):
        try:
            document = parse_yaml(project.text(file), file)
        except UsageError:
            return True  # deploying that file reports the mistake
        services = [one for one in table(document.get("services")).values() if not at(one, "profiles")]
        images = ["" if at(one, "build") else string(at(one, "image")) for one in services]
        return "include" in document or not images or not all(map(_SUPPORTING_IMAGE.search, images))
    return bool(project.first(*DOCKERFILES))


def entry_name(part: Part, parts: Sequence[Part]) -> str:
    """Return the value of `--entry` for a part."""
    is_shared = part.folder == "." or any(other.folder == part.folder and other != part for other in parts)
    return part.file if is_shared else part.folder


def _named(search: Search, entry: str) -> Found:
    """Use the folder, the list of packages or the script that the user chose."""
    project, path = search.project, inner_folder(".", entry)
    folder, name = posixpath.split(path)
    if search.service.command:
        raise UsageError("--entry does not apply to this app", why=f"its command is {search.service.command_place}")
    if node_app.PATH.fullmatch(path):
        if path in project.paths and name.endswith((".py", *SCRIPT_SUFFIXES)):
            lists = PACKAGE_FILES["python" if name.endswith(".py") else "nodejs"]
            while folder and not project.within(folder).first(*lists):
                folder = posixpath.dirname(folder)
            inner, inner_path = project.within(folder or "."), path.removeprefix(f"{folder}/")
            known = [one for one in node_entries(inner) if one.path == inner_path] if "package.json" in lists else []
            return _start(search, folder or ".", next(iter(known), None) or file_entry(inner, inner_path))
        if path in project.paths and name in LISTS:
            return _in_part(search, folder or ".", LISTS[name])
        if any(other.startswith(f"{path}/") for other in project.paths):
            return _in_part(search, path, "")
    why = "it must be a folder of the project, its list of packages, or a Python, JavaScript or TypeScript file"
    raise UsageError(f"invalid entry point {entry!r}", why=why)


def _without_start(search: Search) -> Found | None:
    """Find the app of a project whose top folder shows no way to start it."""
    project = search.project
    parts = find_parts(project)
    servers = [part for part in parts if part.role == "server"]
    top = top_part(project)
    entries = _entries(project, "")
    if not (top and top.role == "server") and (servers or not any(entry.listens for entry in entries)):
        sites = [part for part in parts if part.role == "site" and not entries and not _may_have_server(project)]
        if chosen := servers or [site for site in sites if FRONT_FOLDER.search(site.folder)] or sites:
            return _among(search, chosen, parts)
    return _start(search, ".", _only(search, ".", entries)) if entries else None


def _may_have_server(project: Project) -> bool:
    """Return whether a project has a back end that detection cannot start, so that its site alone would not work."""
    paths = (posixpath.split(path) for path in project.paths if path.count("/") < 2)
    return any(BACK_FOLDER.search(folder) or name in (*OTHER_LANGUAGES, *PYTHON_FILES) for folder, name in paths)


def _behind_site(search: Search, found: Found) -> Found:
    """Prefer the server, if a project that looks like a static site has one."""
    project, top = search.project, top_part(search.project)
    if top and top.role == "server":
        return _start(search, ".", _only(search, ".", node_entries(project)))
    servers = [part for part in find_parts(project) if part.role == "server" and not part.renders_pages]
    if len(servers) == 1 and top and top.site:
        return _in_part(search, servers[0].folder, servers[0].language)
    return found


def _behind_start(search: Search, found: Found) -> Found:
    """Look into the part that a command at the top starts, because that has the server's packages and settings."""
    project, service, (draft, _) = search.project, search.service, found
    parts = find_parts(project)
    servers = [part for part in parts if part.role == "server"]
    top = top_part(project) if servers else None
    is_own = draft.language != "nodejs" or (top and top.role == "server")
    if not servers or "database" in draft.choices or (draft.language and project.first(*LISTS) and is_own):
        return found
    command = draft.text("command")
    called = re.findall(r"\b(?:npm|yarn|pnpm|bun)(?: run)? ([\w:-]+)", command)
    text = f"{command}\n{script_text(top.package.scripts, *called) if top else ''}"
    is_fan_out = bool(FAN_OUT.search(text)) and not any(part.is_named_in(text) for part in parts)
    started = [part for part in parts if part.is_named_in(text) or (is_fan_out and part.workspace)]
    if not (candidates := [part for part in started if part.role == "server"]):
        return found
    has_site = any(part.role == "site" and (not is_fan_out or "start" in part.package.scripts) for part in started)
    if not service.command and (has_site or len(candidates) > 1):  # all of them would listen on $PORT
        return _among(search, candidates, parts)
    if len(candidates) > 1:
        return found
    part = candidates[0]
    way_up = _way_up(part.folder)
    moved = _moved(service, part.folder, part.language, way_up + command, draft.choices["command"].reason)
    draft, inner = search.detect(moved)
    draft.way_up = way_up
    return draft, inner


def _in_part(search: Search, folder: str, language: str) -> Found:
    """Find the app of one folder, from its own Procfile, its language's conventions, or its only entry point."""
    inner, command, place = search.project.within(folder), "", ""
    if folder != "." and (procfile := inner.first(*PROCFILES)):
        web = parse_procfile(inner.text(procfile), inner.prefix + procfile).get("web")
        command, place = web.command if web else "", f"web in {inner.prefix}{procfile}"
    part = next((one for one in find_parts(search.project) if (one.folder, one.language) == (folder, "nodejs")), None)
    try:
        draft, inner = search.detect(_moved(search.service, folder, language, command, place))
    except UsageError as error:
        if error.stable_code != "detect.unknown" or not (entries := _entries(inner, language)):
            raise
        return _start(search, folder, _only(search, folder, entries))
    if "runtime" in draft.choices and part and part.role == "server":
        return _start(search, folder, _only(search, folder, node_entries(inner)))
    draft.way_up = _way_up(folder)
    return draft, inner


def _start(search: Search, folder: str, entry: Entry) -> Found:
    """Draft the app that runs an entry point. The node finds out whether that listens."""
    reason = f"nothing names a start command; {posixpath.normpath(f'{folder}/{entry.path}')} is the entry point"
    draft, inner = search.detect(_moved(search.service, folder, entry.language, entry.command, reason))
    draft.choose("kind", "auto", "a web app if it listens, and otherwise a worker")
    draft.way_up = _way_up(folder)
    if not COMMANDS["nodejs"].search(entry.command) and entry.language == "nodejs":
        draft.summary = f"a {entry.command.split()[0].capitalize()} app"
    return draft, inner


def _way_up(folder: str) -> str:
    return "" if folder == "." else f"cd {posixpath.relpath('/', f'/{folder}')} && "


def _moved(service: Service, folder: str, language: str, command: str, place: str) -> Service:
    moved = copy.copy(service)
    moved.folder, moved.language, moved.command, moved.command_place = folder, language, command, place
    return moved


def _entries(project: Project, language: str) -> list[Entry]:
    """List the entry points in the languages that a folder lists packages for, or in all if it has no list."""
    if project.first(*(file for file in OTHER_LANGUAGES if file != "Pipfile")):
        return []  # its scripts are tools
    listed = [name for name, files in PACKAGE_FILES.items() if project.first(*files)]
    if not listed and project.first("index.html"):
        return []  # `plain_server` has looked, and a framework's packages would be missing
    finders = {"python": python_entries, "nodejs": node_entries}
    wanted = [language] if language else listed or finders
    entries = [entry for name in wanted if name in finders for entry in finders[name](project)]
    return [entry for entry in entries if entry.listens] or entries


def _only(search: Search, folder: str, entries: Sequence[Entry]) -> Entry:
    """Return the only entry point, or the one that the app runs already."""
    kept = [entry for entry in entries if search.source.command.endswith(masked_text(entry.command))]
    if len(kept := kept or list(entries)) > 1:
        raise SeveralEntries([one._replace(path=posixpath.normpath(f"{folder}/{one.path}")) for one in kept])
    return kept[0]


def _among(search: Search, candidates: Sequence[Part], parts: Sequence[Part]) -> Found:
    """Use the only candidate, or the only API with the only front end that is a server."""
    front = _clearest([part for part in candidates if part.renders_pages], FRONT_FOLDER)
    api = _clearest([part for part in candidates if not part.renders_pages], BACK_FOLDER)
    if front and api and not search.service.is_worker and search.source.kind != "site":
        node_app.detect_node(search.project.within(front.folder), own := Draft("", False))
        if "command" in own.choices:
            draft, inner = _in_part(search, api.folder, api.language)
            draft.front = front.folder
            return draft, inner
    if len(candidates) > 1:
        raise SeveralEntries([Entry(entry_name(part, parts), "", describe(part)) for part in candidates])
    return _in_part(search, candidates[0].folder, candidates[0].language)


def _clearest(parts: Sequence[Part], usual: re.Pattern[str]) -> Part | None:
    """Return the only part, or the only one whose folder has a usual name."""
    named = [part for part in parts if usual.search(part.folder)] or parts
    return named[0] if len(named) == 1 else None


def describe(part: Part) -> str:
    """Name what a server or a site is made with."""
    titles = [title for name, title in node_app.SERVERS.items() if name in part.package.names]
    language = {"python": "Python", "go": "Go"}.get(part.language, "Node.js")
    return f"a site of {part.site.title}" if part.role == "site" and part.site else f"{[*titles, language][0]} server"
