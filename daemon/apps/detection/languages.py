"""The choice of a project's language: the first whose conventions can start the app, or else static files."""

from __future__ import annotations

import copy
import posixpath
import re
from collections.abc import Callable
from typing import NamedTuple

from daemon.apps.detection import go_app, node_app, python_app, render_yaml, starters
from daemon.apps.detection.build_steps import Step, joined, requirements_file
from daemon.apps.detection.project import INDEX_FILES, PROCFILES, PYTHON_FILES, Draft, Project
from daemon.apps.detection.server_files import OTHER_LANGUAGES, plain_server, private_file
from daemon.apps.detection.service import Service, prepare
from mesh.errors import UsageError

MORE_MARKERS = (*render_yaml.FILES, "go.mod", "Pipfile", *starters.LANGUAGES)
"""The files besides MARKERS by which detection recognizes a project."""

COMMANDS = {
    "nodejs": re.compile(r"(^|\s)(node|npm|npx|yarn|pnpm|next|nodemon|tsx)(\s|$)"),
    "python": re.compile(r"(^|\s)(python[\d.]*|pip3?|gunicorn|uvicorn|flask|streamlit|daphne|celery|uv|poetry)(\s|$)"),
    "go": re.compile(r"(^|\s)go (build|run|install|generate)(\s|$)"),
}
"""The programs that show that a command needs a language."""

PACKAGE_FILES = {"python": (*PYTHON_FILES, "Pipfile"), "nodejs": ("package.json",), "go": ("go.mod",)}

_STARTER_COMMAND = re.compile(r"\b(bundle|ruby|rails|puma|php|java|cargo|target)\b")


class Language(NamedTuple):
    """A language that the project has a file of."""

    name: str
    file: str
    fill: Callable[[Project, Draft], None]
    looked_for: str


def by_language(project: Project, service: Service, database: bool, *, may_start: bool) -> tuple[Draft, Project]:
    """Return the draft of the first language that can start the app, and the folder that its paths are relative to.

    Args:
        may_start: Whether a manifest to start from, which the user must check, will do.
    """
    inner = project.within(folder := _app_folder(project, service))
    command = service.command and joined([Step(service.folder, service.command)], folder)
    empty = Draft(command, database)
    if named := requirements_file(project, service.build or ()):
        empty.requirements = named.removeprefix(inner.prefix) if named.startswith(inner.prefix) else ""
    prepare(empty, service)
    languages = _languages(inner, empty, service, may_start)
    if service.language == "static":
        return _static_service(inner, empty, service, languages), inner
    starter = inner.first(*starters.LANGUAGES)
    advice = (
        f"for {starters.LANGUAGES[starter]}, run `freecloud init`, which writes an app.yaml to start from; "
        if starter
        else ""
    )
    if starter and not may_start and not project.first(*PROCFILES) and service.language in ("ruby", "rust"):
        raise UsageError("cannot tell how to build the app", hint=advice.rstrip("; "), code="detect.unknown")
    draft = _first_runnable(inner, empty, languages, advice)
    if draft.given_command:
        draft.choose("command", draft.given_command, service.command_place)
    return draft, inner


def _app_folder(project: Project, service: Service) -> str:
    """Return the nearest folder with a list of packages, starting with the one in which the service runs."""
    folder = service.folder
    files = PACKAGE_FILES.get(service.language, ())
    while files and folder != "." and not any(f"{folder}/{file}" in project.all_paths for file in files):
        folder = posixpath.dirname(folder) or "."
    return service.folder if folder == "." and not project.first(*files) else folder


def _languages(project: Project, draft: Draft, service: Service, may_start: bool) -> list[Language]:
    """List the languages whose files are present, the likeliest first."""
    command = draft.given_command
    found = []
    if file := draft.requirements or project.first(*PACKAGE_FILES["python"]):
        found.append(Language("python", file, python_app.detect_python, python_app.LOOKED_FOR))
    if "package.json" in project.paths:
        found.append(Language("nodejs", "package.json", node_app.detect_node, node_app.LOOKED_FOR))
    preferred = "nodejs" if COMMANDS["nodejs"].search(command) else ""
    preferred = preferred or ("python" if COMMANDS["python"].search(command) else "")
    preferred = service.language if service.language in COMMANDS else preferred
    if "go.mod" in project.paths:
        found.insert(0, Language("go", "go.mod", go_app.detect_go, go_app.LOOKED_FOR))
    if may_start and (file := project.first(*starters.LANGUAGES)) and "_config.yml" not in project.paths:
        is_server = _STARTER_COMMAND.search(command) or project.first("config.ru", "artisan", "pom.xml")
        found.insert(0 if is_server else len(found), Language("", file, starters.detect_starter, ""))
    return sorted(found, key=lambda language: bool(preferred) and language.name != preferred)


def _first_runnable(project: Project, draft: Draft, languages: list[Language], advice: str) -> Draft:
    drafts = []
    for language in languages:
        tried = copy.deepcopy(draft)
        language.fill(project, tried)
        if tried.is_runnable:
            tried.other_files = {other.file: language.file for other in languages if other.name and other != language}
            return tried
        drafts.append(tried)
    if draft.given_command:
        draft.reserve("256Mi", "enough for a small app")
        draft.language = next((name for name, sign in COMMANDS.items() if sign.search(draft.given_command)), "")
        if other := project.first(*OTHER_LANGUAGES):
            remedy = advice.rstrip("; ") or "add a `build:` command to app.yaml"
            draft.warnings.append(f"the packages of {other} are not installed; {remedy}")
        return draft
    index = project.first(*INDEX_FILES)
    # Serving the folder of a server or of an unbuilt front end would publish its source code.
    has_code = any(path.endswith(".py") and "/" not in path for path in project.paths) and project.first(*PYTHON_FILES)
    if index and not has_code and not any("build" in tried.choices for tried in drafts):
        return _site_or_server(project, draft, index, advice)
    raise UsageError(
        "cannot tell how to start the app",
        why="looked for " + "; ".join(["a Procfile with a `web:` line", *(one.looked_for for one in languages)]),
        hint=f"{advice}{'or ' * ('init' in advice)}write a Procfile with `web: COMMAND` (it must listen on $PORT) or "
        "`worker: COMMAND`; for a static site, write an app.yaml with `name:`, `runtime: static` and `root:`",
        code="detect.unknown",
    )


def _static_service(project: Project, draft: Draft, service: Service, languages: list[Language]) -> Draft:
    """Serve the folder that a static site of render.yaml publishes. Its language only gives the install."""
    tried = copy.deepcopy(draft)
    if language := next((one for one in reversed(languages) if one.name in ("nodejs", "python")), None):
        language.fill(project, tried)
        draft.language = language.name
        draft.choices |= {key: tried.choices[key] for key in ("install", "build") if key in tried.choices}
    root = posixpath.relpath(f"/{service.publish}", f"/{project.prefix}") if service.publish else tried.text("root")
    if not root:
        return _first_runnable(project, draft, languages, "")
    draft.summary = "a static site"
    draft.serve_files(root, f"from {service.file}", spa=service.spa)
    return draft


def _site_or_server(project: Project, draft: Draft, index: str, advice: str) -> Draft:
    """Serve the folder of the index page, unless that would publish a server's code or data."""
    root = index.rpartition("/")[0] or "."
    if private := private_file(project, root):
        if server := plain_server(project, draft.may_add_database):
            return server
        keys = "`name:` and `runtime: static`" if root == "." else f"`name:`, `runtime: static` and `root: {root}`"
        raise UsageError(
            "cannot tell how to start the app",
            why=f"it has {index}, but a static site would publish {private}, which looks like a server's code or data",
            hint=f"{advice}for a server, add a requirements.txt, a package.json or a Procfile with `web: COMMAND`; "
            f"to publish the files on purpose, write an app.yaml with {keys}",
            code="detect.unknown",
        )
    draft.summary = "a static site"
    draft.serve_files(root, f"the project has {index} and no server")
    return draft
