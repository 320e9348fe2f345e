"""What detection adds for a project that expects its developer to prepare tables and files by hand."""

from __future__ import annotations

import pytest

from daemon.apps.detection.first_tables import FIRST_TABLES
from tests.unit.daemon.test_detection import FASTAPI, detected, manifest, package
from tests.unit.daemon.test_detection_migrations import API, DRIZZLE, PRISMA, READS, node
from tests.unit.daemon.test_detection_volumes import kept


@pytest.mark.parametrize(
    ("files", "command"),
    [
        (
            node("drizzle-kit", files={"drizzle.config.ts": READS}, db_migrate="drizzle-kit migrate"),
            "npx drizzle-kit generate && npx drizzle-kit migrate",
        ),
        (
            node("prisma", files=dict([*PRISMA.items()][:1]), db_push="prisma db push --force-reset"),
            "npx prisma db push",
        ),
    ],
)
def test_a_schema_without_migrations_creates_the_first_tables_and_is_never_saved(files, command):
    assert (manifest(files).release_command, FIRST_TABLES in detected(files)["manifest"]) == (command, True)
    assert "release_command" not in detected(files, arguments=None)["manifest"]


def test_migrations_replace_the_schema():
    assert FIRST_TABLES not in detected(node("drizzle-kit", files=DRIZZLE))["manifest"]


def test_env_files_that_the_scripts_insist_on_are_created():
    files = node(start="node --env-file=.env server.js", migrate="env-cmd -f prod.env knex migrate:latest")
    found = manifest(files)
    assert (found.build, found.release_command) == ("touch -- .env prod.env", "npm run migrate")
    assert manifest(files | {".env": "", "prod.env": ""}).build == ""
    assert dict(manifest(files | {"turbo.json": "{}"}).env) == {"TURBO_ENV_MODE": "loose"}


def test_a_member_that_reads_the_env_file_above_runs_in_its_folder():
    files = {"pyproject.toml": "[tool.uv.workspace]\nmembers = ['backend']", "uv.lock": ""}
    files |= {"backend/pyproject.toml": "[project]\ndependencies = ['fastapi', 'uvicorn']", "backend/main.py": FASTAPI}
    assert manifest(files).command.startswith("uvicorn")
    assert manifest(files | {"backend/config.py": 'env_file="../.env"'}).command.startswith("cd backend && uvicorn")


def test_a_migration_may_take_the_address_from_a_config_module():
    parts = " ".join(f"process.env.DB_{part}" for part in ("HOST", "PORT", "USER", "PASSWORD", "NAME"))
    files = {"server.js": "", "src/data-source.ts": "import x from './db.config'", "src/db.config.ts": parts}
    found = manifest(node("typeorm", files=files, migrate="typeorm migration:run -d src/data-source.ts"))
    assert 'DB_HOST="$FREECLOUD_DB_HOST"' in found.release_command and found.release_command.endswith("run migrate")


def test_a_sqlite_file_gets_its_tables_at_the_start_and_a_volume():
    files = package("better-sqlite3", "drizzle-kit") | {"server.js": "new Database(config.DATABASE_URL)"}
    files |= {"drizzle.config.ts": READS, ".env.example": "DATABASE_URL=./shop.db"}
    create = "test -s ./shop.db || { npx drizzle-kit generate && npx drizzle-kit migrate; }"
    assert manifest(files).command == f"({create}) && node server.js"
    assert kept(files, secrets={"DATABASE_URL": "./shop.db"}) == ["shop.db"]
    assert manifest(files | DRIZZLE).command == "(npx drizzle-kit migrate) && node server.js"
    for other in ({"shop.db": ""}, package("better-sqlite3", "drizzle-kit", "@libsql/client")):
        assert manifest(files | other).command == "node server.js"


@pytest.mark.parametrize(
    ("code", "runs"),
    [("", True), ("Base.metadata.drop_all(engine)", False), ("session.add(admin)", False), ("seed_users()", False)],
)
def test_a_script_that_only_creates_missing_tables_is_a_migration(code, runs):
    script = f"from db import engine\n{code}\nBase.metadata.create_all(engine)\n"
    assert manifest(API | {"scripts/init_db.py": script}).release_command == "python scripts/init_db.py" * runs


def test_kysely_migrates_and_a_variable_for_the_dialect_is_set():
    files = {"kysely.config.ts": READS, "db/migrations/1_notes.ts": ""}
    assert manifest(node("kysely-ctl", files=files)).release_command == "npx kysely migrate:latest"
    code = "env.DB_HOST, env.DB_NAME, env.DB_USER, env.DB_PASSWORD, {dialect: process.env.DB_DIALECT}"
    assert dict(manifest(node(files={"server.js": code})).env) == {"DB_DIALECT": "postgres"}
