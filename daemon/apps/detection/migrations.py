"""Chooses the release command that applies a project's own migrations to the database that the mesh gives it."""

from __future__ import annotations

import posixpath
import re
import shlex
from collections.abc import Collection, Iterator, Mapping
from functools import partial

from daemon.apps.detection.build_steps import Step, joined
from daemon.apps.detection.config_files import read_json, table
from daemon.apps.detection.database_steps import MIGRATION
from daemon.apps.detection.database_variables import give_database_variables, name_driver
from daemon.apps.detection.file_database import migrate_at_start, uses_only_sqlite
from daemon.apps.detection.first_tables import FIRST_TABLES, schema_commands
from daemon.apps.detection.migration_scripts import MIGRATOR, only_migrates, script_files
from daemon.apps.detection.migration_tools import Migration, node_configs, node_migrations, python_migrations
from daemon.apps.detection.node_app import package_manager
from daemon.apps.detection.other_databases import place_of_other_database
from daemon.apps.detection.project import Draft, Project, inner_folder
from daemon.apps.detection.script_steps import assignments, leaf_steps, scripts_of
from daemon.apps.detection.service import URL, Service
from daemon.apps.detection.sources import read_sources

FOLDERS_MAX = 6
SCRIPTS_MAX = 6
FILES_MAX = 100

_SCRIPT_NAME = re.compile(r"(?=[\w:.-]{1,60}$)(?!pre|post).*migrat.*|db[:-](deploy|up)")
_PYTHON_SCRIPTS = ("migrate", "create_tables", "create_db", "init_db")
_OTHER_PURPOSE = re.compile(
    r"(^|[:._-])(dev|test|local|staging|ci|docker|make|new|create|gen|generate|undo|down|revert|rollback|reset|fresh|"
    r"refresh|redo|seed|status|show|list|check|drop)($|[:._-])"
)
_SETUP_NAME = re.compile(r"(?=[\w:.-]{1,60}$)((db|prisma|drizzle)[:-](push|init|setup)|(init|setup)[:-]?db)")
_SETTING = re.compile(r"\w*(ENV|ENVIRONMENT|SETTINGS|CONFIG|MODE)(_MODULE|_FILE)?|FLASK_APP")
_CREATES_TABLES = re.compile(r"\bcreate_all\b|\b(sequelize|db|conn)\.sync\(|\bsynchronize\s*:\s*true|generate_schemas")
_NOT_AT_START = re.compile(r"migrat|seed|manage|cli\b|commands|(init|create|setup|reset)[_-]?(db|database|tables)")
_DATABASE_CONFIG = re.compile(r"(^|/)(db|database|typeorm|orm|postgres|sequelize|env|app)\.config\.[cm]?[jt]s$")
_ENTRY = re.compile(r"(^|/)(server|index|app|main)\.\w+$")
_TAKES_ADDRESS = re.compile(
    r"""set_(main|section)_option|sqlalchemy\.url["']\]\s*=|create_(async_)?engine\(|import .*engine\b(?!_from)|"""
    r"""(from|require\()\s*["'][.@~#]"""
)
"""A configuration that gets the database's address from the app's own code."""


def connect_database(
    project: Project, inner: Project, draft: Draft, service: Service, known: Collection[str], *, migrates: bool
) -> None:
    """Give an app its database's address in the form that it reads, and a release command if it needs one.

    Args:
        inner: The app's folder in the project.
        known: The names of the variables that the app has besides those of the draft.
        migrates: Whether the database is the app's own.
    """
    if draft.migration or draft.language not in ("python", "nodejs") or "runtime" in draft.choices:
        return
    top = inner.prefix.rstrip("/") or "."
    has_server = "database" in draft.choices or bool(draft.database_server)
    is_local = not has_server and uses_only_sqlite(draft)
    if not (has_server or is_local) and not any(path.endswith(".prisma") for path in project.all_paths):
        return
    server = leaf_steps(project, ".", draft.text("command"))
    folders = _package_folders(project, top, server) if draft.language == "nodejs" else [top]
    has_schemas = draft.language == "nodejs" and not draft.database_server
    schemas = list(schema_commands(project, folders)) if has_schemas else []
    found = schemas or list(_candidates(project, folders, draft, server))
    project.need(configs := [path for each in found for path in each.configs])
    if not has_server and (schema := next(filter(partial(_is_for_postgres, project), configs), "")):
        draft.add_database(f"{schema} uses PostgreSQL; the app gets {URL}")
    if "database" not in draft.choices and not (draft.database_server or is_local):
        return
    sources = {
        inner_folder(folder, path): text
        for folder in folders[:2]
        for path, text in read_sources(project.within(folder), draft.language).items()
    }
    if "database" not in draft.choices and is_local:
        is_given = "release_command" in draft.choices or not migrates
        if found and not is_given and not _migrates_at_start(project, folders, server, sources):
            migrate_at_start(project, inner, draft, found, bool(schemas))
        return
    settings = sorted(path for path in inner.all_paths if _DATABASE_CONFIG.search(path))[:SCRIPTS_MAX]
    project.need(settings := [inner.prefix + path for path in settings])
    code = {**sources, **{path: project.text(path) for path in (*settings, *configs)}}
    if not draft.database_server:
        give_database_variables(inner, draft, service, known, code, configs)
    if (
        migrates
        and "release_command" not in draft.choices
        and not _migrates_at_start(project, folders, server, sources)
    ):
        other = place_of_other_database(project, folders, code) if found else ""
        _choose(draft, service, found, server, code, other)
        if schemas and "release_command" in draft.choices:
            why = f"{schemas[0].reason}; it creates the tables in an empty database"
            draft.choose("release_command", draft.text("release_command"), why)
            draft.comments.append(FIRST_TABLES)
        if not found and draft.language == "nodejs":
            _name_other_script(project, folders, draft)
    if not draft.database_server:
        name_driver(draft, service, code)


def _is_for_postgres(project: Project, path: str) -> bool:
    return path.endswith(".prisma") and re.search(r'provider\s*=\s*"postgres(ql)?"', project.text(path)) is not None


def _choose(
    draft: Draft, service: Service, found: list[Migration], server: list[Step], code: Mapping[str, str], other: str
) -> None:
    """Take the first migration that uses the app's database, or else say why the first is not run.

    Args:
        other: A file that names another database server, or "".
    """
    names = [*draft.pairs("server_variables")] if draft.database_server else [URL, *service.from_database]
    given = re.compile("|".join(map(re.escape, names)) or "(?!)", re.IGNORECASE)
    remote = other and f"{other} names another database server"
    problems = [remote or _problem(each, code, given, next(iter(names), URL)) for each in found]
    if chosen := next((each for each, problem in zip(found, problems, strict=True) if not problem), None):
        settings = [f"{name}={value} " for name, value in assignments(server).items() if _SETTING.fullmatch(name)]
        step = chosen.step._replace(text="".join(settings) + chosen.step.text)
        draft.choose("release_command", joined([step]), f"{chosen.reason}; it runs before each release starts")
        draft.is_migration_inferred = True
    elif found:
        setting = shlex.quote(f"release_command={joined([found[0].step])}")
        draft.warnings.append(
            f"the project's migrations are not run, because {problems[0]}; to run them at each deploy, use "
            f"`freecloud apps set NAME {setting}`"
        )


def _package_folders(project: Project, top: str, server: list[Step]) -> list[str]:
    """List the folders whose packages are installed and may have the migrations, starting with the server's."""
    packages = sorted(posixpath.dirname(path) for path in project.paths if path.endswith("/package.json"))
    words = [inner_folder(step.folder, word) for step in server for word in (*step.text.split()[:20], ".")]
    named = [folder for folder in packages if any(f"{word}/".startswith(f"{folder}/") for word in words)]
    is_workspace = "pnpm-workspace.yaml" in project.paths or "workspaces" in read_json(project, "package.json")
    filters = {posixpath.basename(word) for word in words} if is_workspace else ()  # as in `--filter @shop/api`
    named += [folder for folder in packages if posixpath.basename(folder) in filters]
    shared = [folder for folder in packages if re.search(r"(^|/)(db|database|prisma|drizzle|migrations)$", folder)]
    return list(dict.fromkeys([*named, top, *([*shared, "."] if is_workspace else ())]))[:FOLDERS_MAX]


def _candidates(project: Project, folders: list[str], draft: Draft, server: list[Step]) -> Iterator[Migration]:
    """Yield the commands that only migrate. A project's own script comes first, because it has the right options."""
    if draft.language == "python":
        env = draft.pairs("env") | assignments(server)
        yield from python_migrations(project, folders[0], draft.dependencies, server, env)
        for name in (f"{folder}{stem}.py" for stem in _PYTHON_SCRIPTS for folder in ("", "scripts/")):
            step, path = Step(folders[0], f"python {name}"), inner_folder(folders[0], name)
            if path in project.paths and only_migrates(project, [step]):
                yield Migration(step, f"{path} only migrates", (path,))
        return
    for folder in folders:
        document = read_json(project.within(folder), "package.json")
        packages = {*table(document.get("dependencies")), *table(document.get("devDependencies"))}
        for name in _migration_scripts(project, folder):
            step = Step(folder, f"{_manager(project, folder)} run {name}")
            if only_migrates(project, steps := leaf_steps(project, folder, f"npm run {name}")):
                commands, tools = " ".join(each.text for each in steps), node_configs(project, folder, packages)
                used = (paths for tool, paths in tools.items() if tool.package.removesuffix("-cli") in commands)
                configs = (*script_files(project, steps), *(path for paths in used for path in paths))
                yield Migration(step, f"the script {name} only migrates", configs)
        yield from node_migrations(project, folder, packages)


def _manager(project: Project, folder: str) -> str:
    own = package_manager(project.within(folder))
    return package_manager(project) if own == "npm" else own


def _migration_scripts(project: Project, folder: str) -> list[str]:
    names = (name for name in scripts_of(project, folder) if _SCRIPT_NAME.fullmatch(name))
    names = (name for name in names if not _OTHER_PURPOSE.search(name))
    return sorted(names, key=lambda name: (not re.search("prod|deploy", name), len(name), name))[:SCRIPTS_MAX]


def _migrates_at_start(project: Project, folders: list[str], server: list[Step], sources: Mapping[str, str]) -> bool:
    """Return whether the start command or the server's code migrates, or creates the tables in another way."""
    lines = (line[:1000] for step in server for line in step.text.split("\n") if not line.lstrip().startswith("#"))
    if any(map(MIGRATION.search, lines)) or any(only_migrates(project, [step]) for step in server[:-1]):
        return True
    scripts = (Step(folder, text) for folder in folders for text in scripts_of(project, folder).values())
    tools = {*script_files(project, list(scripts)[:FILES_MAX])}
    tools -= {*script_files(project, server), *(path for path in tools if _ENTRY.search(path))}
    blocks = (
        block
        for path, text in sources.items()
        if path not in tools and not _NOT_AT_START.search(path.lower())
        for block in re.split(r"(?<!\n)\n\n++(?=\S)", text)  # at the top level
    )
    creating = (block for block in blocks if MIGRATOR.search(block) or _CREATES_TABLES.search(block))
    return any(_may_run_at_start(block, sources) for block in creating)


def _may_run_at_start(block: str, sources: Mapping[str, str]) -> bool:
    """Rule out a block of Python that is for the command line, or a function that the server does not use."""
    if re.match(r"\s*(if __name__|@[\w.]*command\b)", block):
        return False
    if not (function := re.match(r"\s*(?:async )?def (?!\w*app)(\w+)", block)):
        return True
    used = re.compile(rf"(?m)^(?!(from|import|def|async def) ).*\b{function[1]}\b")
    return any(used.search(text) for path, text in sources.items() if not _NOT_AT_START.search(path.lower()))


def _problem(migration: Migration, code: Mapping[str, str], given: re.Pattern[str], variable: str) -> str:
    """Say why a migration might not use the database that the mesh gives the app, or return ""."""
    texts = {path: re.sub(r"(?m)^[ \t]*+(#|//).*", "", text) for path, text in code.items()}
    configs = [texts[path] for path in migration.configs]
    if any(map(given.search, configs)) or "node-pg-migrate" in migration.step.text:
        return ""
    if configs and not any(map(_TAKES_ADDRESS.search, configs)):
        return f"{migration.configs[0]} does not read {variable}"
    if "flask db" in migration.step.text and not any(
        "Migrate(" in text for path, text in texts.items() if not path.endswith("manage.py")
    ):
        return "the app does not seem to set up Flask-Migrate"
    return "" if any(map(given.search, texts.values())) else f"the app does not seem to read {variable}"


def _name_other_script(project: Project, folders: list[str], draft: Draft) -> None:
    """Name a script that seems to create the tables, and that must not run at every deploy."""
    for folder in folders:
        setups = filter(_SETUP_NAME.fullmatch, scripts_of(project, folder))
        if name := next(iter((*_migration_scripts(project, folder), *setups)), ""):
            command = shlex.quote(joined([Step(folder, f"{_manager(project, folder)} run {name}")]))
            draft.warnings.append(
                f"the script {name} is not run, because it may do more than apply pending migrations; if the app "
                f"needs it, run it once with `freecloud apps exec NAME -- sh -c {command}`"
            )
            return
