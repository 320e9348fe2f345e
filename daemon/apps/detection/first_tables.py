"""Chooses the command that creates the tables of a project that has a schema, and no migrations.

The node runs it while the app's database has no tables. After a change of the schema, it runs Prisma's again, which
fails rather than drop data, and refuses the deploy in every other case.
"""

from __future__ import annotations

import re
from collections.abc import Iterator

from daemon.apps.detection.build_steps import Step
from daemon.apps.detection.migration_tools import Migration, node_configs
from daemon.apps.detection.node_app import read_package
from daemon.apps.detection.project import Project

FIRST_TABLES = "# release_command runs only while the database has no tables"

PRISMA_PUSH = "npx prisma db push"

_MIGRATION_FILE = re.compile(r"(^|/)(meta/_journal\.json|migration\.sql|migrations?/[^/]+\.(sql|[cm]?[jt]s))$")
_COMMANDS = {
    # `drizzle-kit push` may wait for an answer, and exits with 0 after an error.
    "drizzle-kit": "npx drizzle-kit generate && npx drizzle-kit migrate",
    "prisma": PRISMA_PUSH,
}


def creates_file_tables(command: str) -> bool:
    """Check whether a start command creates a SQLite file's tables from a schema, and only while the file is empty."""
    return "test -s " in command and any(f"|| {{ {each}; }}" in command for each in _COMMANDS.values())


def schema_commands(project: Project, folders: list[str]) -> Iterator[Migration]:
    """Yield a command for each tool that finds its configuration by itself, unless the project has migrations."""
    for folder in () if any(map(_MIGRATION_FILE.search, project.all_paths)) else folders:
        for tool, configs in node_configs(project, folder, read_package(project.within(folder)).names).items():
            is_usual = any(re.fullmatch(tool.usual, path.removeprefix(f"{folder}/")) for path in configs)
            if tool.package in _COMMANDS and is_usual:
                reason = f"the project has a schema for {tool.package}, and no migrations"
                yield Migration(Step(folder, _COMMANDS[tool.package]), reason, configs)
