"""Decides whether a project's own script does nothing but apply pending migrations, by reading what it runs."""

from __future__ import annotations

import posixpath
import re

from daemon.apps.detection.build_steps import Step, is_setting
from daemon.apps.detection.database_steps import is_forward_migration
from daemon.apps.detection.project import Project, inner_folder
from daemon.apps.detection.script_steps import assignments

FILES_MAX = 12
"""A script that needs more files than this, with its SQL and its modules, is not run."""

MIGRATOR = re.compile(
    r"drizzle-orm/[\w-]+/migrator|\.migrate\.latest\(|\bmigrateToLatest\(|\b(umzug|migrator|getMigrator\(\))\.up\(|"
    r"\.runMigrations\(|\bmigrationsRun\s*:\s*true|[\"'](postgres-migrations|node-pg-migrate|postgrator)[\"']|"
    r"\bcommand\.upgrade\(|\bflask_migrate\.upgrade\(|\bflask_migrate import .*\bupgrade\b|\.apply_migrations\("
)
"""The calls by which code applies the pending migrations of a known tool."""

_OPTIONS = r"( +(-[cdm]|--(config|dataSource|migrations-dir|tsconfig|database-url-var))[ =][\w./-]+| +--tsx)*"
_NODE_OPTION = r"(-r|--import|--loader|-P|--project) [\w./@-]+|-T|--[a-z-]+(=tsx|=\.env)?"
_NODE = rf"(node|bun( run)?|tsx|ts-node(-esm)?)( +({_NODE_OPTION}))*"
_ENV_FILE = r"(env-cmd( -f [\w./-]*\.env)? |dotenv( -e [\w./-]*\.env(\.local)?)* (-- )?)?"
_PREFIX = re.compile(rf"(cross-env +)?(\w+=\S* +)*{_ENV_FILE}(npx( -y| --yes)? |bunx |(pnpm|yarn|npm) exec )?")
_FORWARD = re.compile(
    rf"(({_NODE} +\S*/)?typeorm(/cli(\.js)?|-ts-node-\w+)?{_OPTIONS} migration:run|mikro-orm(-esm)? migration:up|"
    rf"kysely migrate[: ]latest|node-pg-migrate{_OPTIONS} up|dbmate (up|migrate)|payload migrate){_OPTIONS}"
)
_HARMLESS = re.compile(r"prisma generate( --schema[ =]\S+)?|tsc( [\w ./-]+)?|nest build|true|echo [^;&|`$<>]*")
_FILE = re.compile(rf"(?:{_NODE}|python3?) +(?P<path>[\w./-]+)(?: +(?:up|latest))?")
_OTHER_TARGET = re.compile(r"(--env[ =]|_ENV=)(test|dev|local)|\b\w*(URL|HOST|VERSION)=")

_DESTROYS = re.compile(
    r"\bdrop\s+(table|schema|database|owned)\b|\btruncate\b|\bdelete\s+from\b|drop_?(all|table|schema|database)|"
    r"\.drop\(|\b(force|alter)\s*:\s*true|\.synchronize\(|(\b|_)(seed|reset)|[a-z](?-i:Seed|Reset)|deleteMany|"
    r"\.(down|downgrade|migrateDown|undoLastMigration)\(|\bmigrate\.rollback\(|child_process|\bsubprocess\b|os\.system",
    re.IGNORECASE,
)
_DELETES = re.compile(r"\b(remove|unlink|rmtree|delete)\(|\breplace\s+into\b", re.IGNORECASE)
_HISTORY = re.compile(r"\binsert\s+into\s+\S*migrations?\b", re.IGNORECASE)
_CREATES = re.compile(r"\bcreate\s+table\s+if\s+not\s+exists\b|\bcreate_all\b", re.IGNORECASE)
_NOT_REPEATABLE = re.compile(
    r"\bcreate\s+(unique\s+)?(table|index|type|view|trigger|function|extension|schema)\s++(?!if\b)|\binsert\s+into\b|"
    r"\badd\s+(column\s++(?!if\b)|constraint\b)|\bdrop\s+column\b|\bupdate\s+\S+\s+set\b|\brename\b|readdir|listdir|glob|"
    r"\.(add|add_all|merge|delete|commit)\(",
    re.IGNORECASE,
)
_COMMENT = re.compile(r"(?m)^[ \t]*+(#|//|--|/?\*).*")
_SQL_FILE = re.compile(r"(?<![\w.-])([\w.-]+\.sql)[\"'`]")
_IMPORT = re.compile(r"""(?:from|import|require\()\s*["'](\.[\w./-]+)["']""")
_SUFFIXES = ("", ".ts", ".js", ".mjs", ".cjs", ".mts", "/index.ts", "/index.js")


def only_migrates(project: Project, steps: list[Step]) -> bool:
    """Return whether these leaf steps migrate, can be repeated at every deploy, and do nothing else to the data."""
    if any(_OTHER_TARGET.search(step.text) for step in steps):
        return False
    commands = [
        step._replace(text=_PREFIX.sub("", step.text, count=1))
        for step in steps
        if not (is_setting(step) and assignments([step]) and "$" not in step.text)
    ]
    commands = [step for step in commands if not _HARMLESS.fullmatch(step.text)]
    return bool(commands) and all(_migrates(project, step) for step in commands)


def only_creates_tables(project: Project, code: str) -> bool:
    """Return whether code, with the SQL files that it names, creates missing tables and deletes nothing."""
    names = set(_SQL_FILE.findall(code))
    scripts = sorted(path for path in project.all_paths if posixpath.basename(path) in names)
    if len(scripts) > FILES_MAX:
        return False
    project.need(scripts)
    text = _COMMENT.sub("", "\n".join([code, *map(project.text, scripts)]))
    return _CREATES.search(text) is not None and not _DESTROYS.search(text) and not _DELETES.search(text)


def script_files(project: Project, steps: list[Step]) -> list[str]:
    """List the source files that these leaf steps run."""
    return [path for step in steps if (path := _file_of(project, step.folder, _PREFIX.sub("", step.text, count=1)))]


def _migrates(project: Project, step: Step) -> bool:
    if len(step.text) > 500:
        return False
    if is_forward_migration(step.text) or _FORWARD.fullmatch(step.text):
        return True
    path = _file_of(project, step.folder, step.text)
    return bool(path) and _is_migration_file(project, path)


def _file_of(project: Project, folder: str, command: str) -> str:
    found = _FILE.fullmatch(command[:500])
    path = inner_folder(folder, found["path"]) if found else ""
    source = re.sub(r"(^|/)(dist|build)/(src/)?", r"\1src/", path, count=1)  # a build's output is not uploaded
    return _resolve(project, path) or _resolve(project, source) if path else ""


def _resolve(project: Project, path: str) -> str:
    names = (path + suffix for path in (path, path.removesuffix(".js")) for suffix in _SUFFIXES)
    return next((name for name in names if name in project.all_paths), "")


def _is_migration_file(project: Project, path: str) -> bool:
    """Accept code that calls a known tool, keeps a history of its own, or only creates what does not exist."""
    own = _COMMENT.sub("", project.text(path))
    modules = {_resolve(project, inner_folder(posixpath.dirname(path), name)) for name in _IMPORT.findall(own)} - {""}
    names = set(_SQL_FILE.findall(own))
    scripts = sorted(other for other in project.all_paths if posixpath.basename(other) in names)
    if len(others := [*sorted(modules), *scripts]) > FILES_MAX or len({*map(posixpath.basename, scripts)}) < len(names):
        return False
    project.need(others)
    # A module that the server uses too may define more than the script calls, but its SQL may be what the script runs.
    texts = [own, *(_COMMENT.sub("", project.text(other)) for other in others)]
    checked = [text for other, text in zip((path, *others), texts, strict=True) if not _is_model(other, own)]
    if any(_DESTROYS.search(text) for text in checked):
        return False
    code = "\n".join(texts)
    if MIGRATOR.search(code) or _HISTORY.search(code):
        return True
    return _CREATES.search(code) is not None and not _NOT_REPEATABLE.search(code)


def _is_model(path: str, script: str) -> bool:
    """Return whether a file only describes tables, so that a column such as `reset_token` means nothing."""
    return bool(re.search(r"(^|/)(schemas?|models?|env)(/index)?\.[cm]?[jt]s$", path) and MIGRATOR.search(script))
