"""The choice of a manifest for a project: the Procfile first, then the language's conventions, then static files."""

from __future__ import annotations

import re
import shlex
import unicodedata
from collections.abc import Callable, Iterable, Mapping, Sequence

from daemon.apps.detection import node_app, python_app
from daemon.apps.detection.manifest_text import manifest_text, ordered, yaml_of
from daemon.apps.detection.procfile import Process, parse_procfile
from daemon.apps.detection.project import INDEX_FILES, MARKERS, PROCFILES, PYTHON_FILES, Draft, Project, TextsNeeded
from daemon.apps.detection.server_files import OTHER_LANGUAGES, plain_server, private_file
from daemon.documents.detection import Detection
from mesh.errors import UsageError

NAME_LENGTH_MAX = 40

_NAME = re.compile(r"[a-z0-9]([a-z0-9-]{0,38}[a-z0-9])?")
_NODE_COMMAND = re.compile(r"(^|\s)(node|npm|npx|yarn|pnpm|next|nodemon|tsx)(\s|$)")


def detect(
    folder: str,
    paths: Iterable[str],
    texts: Mapping[str, str],
    *,
    name: str = "",
    process: str = "",
    database: bool = True,
    arguments: Sequence[str] | None = (),
) -> Detection:
    """Choose a manifest, or list in `wanted` the files whose text is needed first.

    Args:
        folder: The name of the project's folder.
        paths: The project's files, relative to the folder and with forward slashes.
        texts: The contents of the files that earlier calls wanted.
        name: The app's name, instead of one made from the folder's.
        process: The Procfile's process type to deploy, instead of `web`.
        database: Whether to add `database:` for an app that seems to use PostgreSQL.
        arguments: What a suggested `freecloud deploy` must repeat, such as `--env-file`. None if the manifest will
            be saved as app.yaml, which rules out `--process`.

    Raises:
        UsageError: A file has a mistake, or nothing shows how to start the app.
    """
    project = Project(paths, texts)
    try:
        project.need(path for path in MARKERS if path not in INDEX_FILES)
        draft = _draft(project, folder, name, process, database, arguments)
    except TextsNeeded as needed:
        return {
            "manifest": None,
            "name": "",
            "main_app": None,
            "processes": [],
            "summary": "",
            "choices": [],
            "warnings": [],
            "wanted": needed.paths,
        }
    return {
        "manifest": manifest_text(draft.choices),
        "name": str(draft.choices["name"].value),
        "main_app": draft.main_app,
        "processes": draft.processes,
        "summary": draft.summary,
        "choices": [
            {"key": key, "value": yaml_of(value), "reason": why} for key, (value, why) in ordered(draft.choices)
        ],
        "warnings": draft.warnings,
        "wanted": [],
    }


def check_name(name: str) -> str:
    """Return the name if an app can have it; raise UsageError otherwise."""
    if not _NAME.fullmatch(name):
        why = "use 1 to 40 lowercase letters, digits and hyphens, starting and ending with a letter or digit"
        raise UsageError(f"invalid app name {name!r}", why=why)
    return name


def name_from(folder: str, suffix: str = "") -> str:
    """Make a valid app name from a folder's name and a process type."""

    def words(text: str) -> str:
        letters = "".join(char for char in unicodedata.normalize("NFKD", text) if not unicodedata.combining(char))
        return re.sub(r"[^a-z0-9]+", "-", letters.casefold()).strip("-")

    end = f"-{words(suffix)}".rstrip("-")
    start = words(folder)[: NAME_LENGTH_MAX - len(end)].rstrip("-")
    if not start:
        raise UsageError(f"cannot make an app name from the folder name {folder!r}", hint="choose one with --name")
    return start + end


def _draft(
    project: Project, folder: str, name: str, process: str, database: bool, arguments: Sequence[str] | None
) -> Draft:
    if not project.first(*MARKERS):
        raise UsageError(
            "found no app to deploy",
            why="the folder has no app.yaml, Procfile, requirements.txt, pyproject.toml, package.json or index.html",
            hint="run the command in your app's folder, or write an app.yaml with `name:` and `command:`",
            code="detect.unknown",
        )
    procfile = project.first(*PROCFILES)
    processes = parse_procfile(project.text(procfile), procfile) if procfile else {}
    main = _main_process(processes)
    if process and (process not in processes or process == "release"):
        known = ", ".join(kind for kind in processes if kind != "release")
        raise UsageError(
            f"no process type {process!r} to deploy",
            why=f"{procfile} has {known}" if known else "no Procfile defines it",
        )
    chosen = process or main
    draft = _by_language(project, processes[chosen].command if chosen else "", database)
    draft.processes = sorted((kind for kind in processes if kind != "release"), key=lambda kind: kind != main)
    if name:
        draft.choose("name", check_name(name), "as requested")
    else:
        draft.choose("name", name_from(folder, chosen if chosen != main else ""), "from the folder's name")
    if chosen:
        draft.choose("command", processes[chosen].command, f"{chosen} in {procfile}")
    if chosen not in ("", "web"):
        draft.choose("kind", "worker", f"{chosen} is not a web process, so it gets no port and no URL")
    if chosen != main:
        _link_to_main_app(draft, folder, name, chosen)
        return draft
    if "release" in processes:
        draft.choose("release_command", processes["release"].command, f"release in {procfile}")
    if others := [kind for kind in processes if kind not in (chosen, "release")]:
        draft.warnings.append(
            f"an app runs one process type, so this one leaves out {', '.join(others)} of {procfile}; "
            f"deploy another app for each{_suggestion(draft, name, others[0], arguments)}"
        )
    return draft


def _suggestion(draft: Draft, name: str, process: str, arguments: Sequence[str] | None) -> str:
    """Finish the sentence that says how to deploy a further process type."""
    if arguments is None:
        steps = ["change `name` and `command`", "set `kind: worker`"]
        steps += [f"set `database: {draft.choices['name'].value}`"] * ("database" in draft.choices)
        steps += ["remove `release_command`"] * ("release_command" in draft.choices)
        return f": copy app.yaml, {', '.join(steps)}, and deploy the copy with --manifest and this app's --env-file"
    words = [*arguments, "--process", process, *(("--name", name_from(name, process)) if name else ())]
    variables = "" if "--env-file" in arguments else ", adding --env-file if it needs this app's variables"
    return f", as in `freecloud deploy {shlex.join(words)}`{variables}"


def _main_process(processes: Mapping[str, Process]) -> str:
    kinds = [kind for kind in processes if kind != "release"]
    return next((kind for kind in ("web", "worker", *kinds) if kind in kinds), "")


def _link_to_main_app(draft: Draft, folder: str, name: str, process: str) -> None:
    """Name the main app of a further process type, and share its database if one is needed."""
    suffix = "-" + process.replace("_", "-")
    try:
        draft.main_app = name.removesuffix(suffix) if name.endswith(suffix) else name_from(folder)
    except UsageError as error:
        if "database" not in draft.choices:
            return  # the app can run without knowing the main one
        raise UsageError(error.what, hint=f"name the app after the main one, as in `--name MAIN{suffix}`") from error
    if "database" in draft.choices:
        draft.choose("database", draft.main_app, "it shares the database of the project's main app")


def _by_language(project: Project, command: str, database: bool) -> Draft:
    """Try each language whose files are present, and keep the first that can start the app."""
    languages: list[tuple[str, Callable[[Project, Draft], None], str]] = []
    if file := project.first(*PYTHON_FILES):
        languages.append((file, python_app.detect_python, python_app.LOOKED_FOR))
    if "package.json" in project.paths:
        first = _NODE_COMMAND.search(command) is not None
        languages.insert(0 if first else len(languages), ("package.json", node_app.detect_node, node_app.LOOKED_FOR))
    drafts = []
    for file, fill, _ in languages:
        draft = Draft(command, database)
        fill(project, draft)
        if draft.is_runnable:
            draft.warnings += [
                f"the packages of {other} are not installed, because `install:` names one file and {file} was chosen"
                for other, _, _ in languages
                if other != file
            ]
            return draft
        drafts.append(draft)
    draft = Draft(command, database)
    if command:
        draft.reserve("256Mi", "enough for a small app")
        if other := project.first(*OTHER_LANGUAGES):
            draft.warnings.append(f"the packages of {other} are not installed; add a `build:` command to app.yaml")
        return draft
    index = project.first(*INDEX_FILES)
    # Serving the folder of a server or of an unbuilt front end would publish its source code.
    has_code = any(path.endswith(".py") and "/" not in path for path in project.paths) and project.first(*PYTHON_FILES)
    if index and not has_code and not any("build" in tried.choices for tried in drafts):
        return _site_or_server(project, draft, index)
    raise UsageError(
        "cannot tell how to start the app",
        why="looked for " + "; ".join(["a Procfile with a `web:` line", *(text for _, _, text in languages)]),
        hint="write a Procfile with `web: COMMAND` (it must listen on $PORT) or `worker: COMMAND`; "
        "for a static site, write an app.yaml with `name:`, `runtime: static` and `root:`",
        code="detect.unknown",
    )


def _site_or_server(project: Project, draft: Draft, index: str) -> Draft:
    """Serve the folder of the index page, unless that would publish a server's code or data."""
    root = index.rpartition("/")[0] or "."
    if private := private_file(project, root):
        if server := plain_server(project, draft.may_add_database):
            return server
        keys = "`name:` and `runtime: static`" if root == "." else f"`name:`, `runtime: static` and `root: {root}`"
        raise UsageError(
            "cannot tell how to start the app",
            why=f"it has {index}, but a static site would publish {private}, which looks like a server's code or data",
            hint="for a server, add a requirements.txt, a package.json or a Procfile with `web: COMMAND`; "
            f"to publish the files on purpose, write an app.yaml with {keys}",
            code="detect.unknown",
        )
    draft.summary = "a static site"
    draft.serve_files(root, f"the project has {index} and no server")
    return draft
