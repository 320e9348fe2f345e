"""Detection runs a project's own migrations with the server's settings, and only on the app's database in the mesh."""

from __future__ import annotations

import json

import pytest

from daemon.apps.detection.advice import manifest_warnings
from daemon.apps.detection.detect import detect
from daemon.apps.detection.findings import AppFindings, apply_findings
from daemon.apps.detection.project import Draft, Project
from daemon.deploys.steps.inferred_migration import without_foreign_migration
from scheduler.manifest.app_yaml import AppYaml
from scheduler.manifest.drafts import draft_deploy
from scheduler.manifest.manifest import INFERRED
from tests.unit.daemon.test_detection import FASTAPI, detected, manifest, package
from tests.unit.daemon.test_detection_runtimes import warnings

READS = "connect(process.env.DATABASE_URL)\n"
KNEX = {"knexfile.js": READS, "migrations/1_notes.js": ""}
DRIZZLE = {"drizzle.config.ts": READS, "drizzle/meta/_journal.json": "{}"}
PRISMA = {
    "prisma/schema.prisma": 'provider = "postgresql"\nurl = env("DATABASE_URL")\n',
    "prisma/migrations/1_init/migration.sql": "",
}
REMOTE = "postgresql://u:p@db.example.test/x"
MIGRATOR = 'import { migrate } from "drizzle-orm/node-postgres/migrator"\nawait migrate(db)\n' + READS

API = {"requirements.txt": "fastapi\nuvicorn\npsycopg2\nalembic\n", "main.py": f"{FASTAPI}environ['DATABASE_URL']\n"}
ALEMBIC = {
    "alembic.ini": "[alembic]\nscript_location = alembic\nprepend_sys_path = .\n",
    "alembic/env.py": "config.set_main_option('sqlalchemy.url', settings.url)\n",
    "alembic/versions/1_notes.py": "",
}


def node(*names, files=(), **scripts):
    scripts = {"start": "node server.js"} | {name.replace("_", ":"): text for name, text in scripts.items()}
    return {**package("pg", *names, scripts=scripts), "server.js": READS, **dict(files)}


def within(folder, files):
    return {f"{folder}/{path}": text for path, text in files.items()}


def django(wsgi="os.environ.setdefault('DJANGO_SETTINGS_MODULE', 'conf.settings.live')\n", **more):
    return {
        "requirements.txt": "django\ngunicorn\npsycopg\n",
        "manage.py": "os.environ.setdefault('DJANGO_SETTINGS_MODULE', 'conf.settings.dev')\n",
        "conf/settings/live.py": "DATABASES = {'default': dj_database_url.config()}\n",
        "conf/wsgi.py": wsgi,
        **more,
    }


@pytest.mark.parametrize(
    ("files", "expected"),
    [
        (node("knex", files=KNEX), "npx knex migrate:latest"),
        (node("knex", files=within("db", KNEX)), "npx knex migrate:latest --knexfile db/knexfile.js"),
        (node("knex", files=KNEX, start="NODE_ENV=live node server.js"), "NODE_ENV=live npx knex migrate:latest"),
        (node("knex", files=KNEX, migrate="knex migrate:latest --env production"), "npm run migrate"),
        (node("drizzle-kit", files=DRIZZLE, db_push="drizzle-kit push --force"), "npx drizzle-kit migrate"),
        (
            node("prisma", files=PRISMA, migrate="prisma migrate dev", up="prisma migrate deploy"),
            "npx prisma migrate deploy",
        ),
        (node("prisma", files=PRISMA, db_deploy="prisma migrate deploy && prisma generate"), "npm run db:deploy"),
        (
            node("sequelize-cli", files={"config/config.json": '"DATABASE_URL"', "migrations/1.js": ""}),
            "npx sequelize-cli db:migrate",
        ),
        (node("node-pg-migrate", files={"migrations/1.sql": ""}), "npx node-pg-migrate up"),
        (
            node("typeorm", orm="typeorm-ts-node-commonjs -d src/db.ts", migration_run="npm run orm -- migration:run"),
            "npm run migration:run",
        ),
        (node(files={"src/migrate.ts": MIGRATOR}, db_migrate="tsx src/migrate.ts"), "npm run db:migrate"),
        (node(files={"src/migrate.ts": MIGRATOR}, migrate="node dist/migrate.js"), "npm run migrate"),
        (
            node(
                files={"up.js": f"{READS}read('./t.sql')", "t.sql": "CREATE TABLE IF NOT EXISTS t ()"},
                migrate="node up.js",
            ),
            "npm run migrate",
        ),
        (
            node(files=within("server", node("knex", files=KNEX)), start="npm --prefix server start"),
            "cd server && npx knex migrate:latest",
        ),
        (
            {
                **package("pg", scripts={"start": "node server.js"}, workspaces=["packages/*"]),
                **within("packages/db", {**package("drizzle-kit"), **DRIZZLE}),
            },
            "cd packages/db && npx drizzle-kit migrate",
        ),
        (
            {**package("prisma", scripts={"start": "node a.js"}), **within("src", PRISMA)},
            "npx prisma migrate deploy --schema src/prisma/schema.prisma",
        ),
        (
            {
                **package("pg", scripts={"start": "pnpm --filter @shop/api start"}, workspaces=["apps/*"]),
                **within("apps/api", node("knex", files=KNEX)),
            },
            "cd apps/api && npx knex migrate:latest",
        ),
        ({**API, **ALEMBIC}, "alembic upgrade head"),
        ({**API, **ALEMBIC, "db.py": "def unused():\n    Base.metadata.create_all(engine)\n"}, "alembic upgrade head"),
        ({**API, **ALEMBIC, "alembic.ini": "script_location = %(here)s/alembic"}, "PYTHONPATH=. alembic upgrade head"),
        ({**API, **within("backend", ALEMBIC)}, "cd backend && PYTHONPATH=.:.. alembic upgrade head"),
        (
            {
                "requirements.txt": "flask\nflask-migrate\npsycopg2\n",
                "shop/__init__.py": "def create_app():\n    Migrate(Flask(__name__), environ['DATABASE_URL'])\n",
                "migrations/env.py": "from flask import current_app\n",
                "migrations/versions/1.py": "",
            },
            "FLASK_APP='shop:create_app()' flask db upgrade",
        ),
    ],
)
def test_a_projects_migrations_become_its_release_command(files, expected):
    assert manifest(files).release_command == expected
    assert INFERRED in detected(files)["manifest"]
    assert INFERRED not in detected(files, arguments=None)["manifest"]
    assert manifest(files, database=False).release_command == ""


@pytest.mark.parametrize(
    ("script", "more"),
    [
        ("prisma db push --accept-data-loss", {}),
        ("prisma migrate reset --force", {}),
        ("drizzle-kit generate && drizzle-kit migrate", {}),
        ("knex migrate:latest && knex seed:run", {}),
        ("knex migrate:rollback --all; knex migrate:latest", {}),
        ("knex migrate:latest --env test", {}),
        ("DATABASE_URL=postgres://db.example.test/x knex migrate:latest", {}),
        ("npm run hooked", {}),
        ("npm run migrate", {}),
        ("sh up.sh", {"up.sh": "dropdb shop\nknex migrate:latest\n"}),
        ("node up.js", {"up.js": f"{MIGRATOR}await db.execute('DROP SCHEMA public CASCADE')"}),
        ("node up.js", {"up.js": f"{MIGRATOR}await runSeeds()"}),
        ("node up.js", {"up.js": f"{MIGRATOR}import './more.js'", "more.ts": "sql`TRUNCATE notes`"}),
        ("node up.js", {"up.js": f"{READS}sequelize.sync({{ force: true }})"}),
        ("node up.js", {"up.js": "read('t.sql')", "t.sql": "DROP TABLE t; CREATE TABLE IF NOT EXISTS t ()"}),
        ("node up.js", {"up.js": "read('t.sql')", "t.sql": "CREATE TABLE IF NOT EXISTS t (); INSERT INTO t"}),
        ("node up.js", {"up.js": "query('CREATE TABLE t ()')"}),
        ("node absent.js", {}),
    ],
)
def test_a_script_that_may_do_more_than_migrate_is_only_named(script, more):
    files = node(files=more, migrate=script, hooked="knex migrate:latest", posthooked="node seed.js")
    assert manifest(files).release_command == ""
    assert "the script migrate is not run" in warnings(files)


@pytest.mark.parametrize(
    ("files", "why"),
    [
        (node("knex", files=KNEX | {"knexfile.js": "connection: 'postgres://localhost/x'"}), "does not read"),
        (node("knex", files=KNEX | {"knexfile.js": f"{READS}'postgres://u:p@db.example.test/x'"}), "another database"),
        (node("knex", files=KNEX | {"knexfile.js": f"{READS}{{host: 'db.example.test', database: 'x'}}"}), "another"),
        ({**API, **ALEMBIC, "alembic/env.py": "engine_from_config(section)"}, "env.py does not read DATABASE_URL"),
        ({**API, **ALEMBIC, "main.py": FASTAPI}, "does not seem to read DATABASE_URL"),
        ({**API, **ALEMBIC, "alembic.ini": f"{ALEMBIC['alembic.ini']}sqlalchemy.url = {REMOTE}"}, "alembic.ini names"),
        ({**API, **ALEMBIC, ".env": f"DATABASE_URL={REMOTE}", "db.py": "load_dotenv(override=True)"}, ".env names"),
        (node("prisma", files=PRISMA | {"prisma/.env": f'DIRECT_URL="{REMOTE}"'}), "prisma/.env names"),
        (node("knex", files=KNEX | {"config/production.json": json.dumps({"url": REMOTE})}), "production.json names"),
    ],
)
def test_migrations_that_may_use_another_database_are_only_named(files, why):
    assert manifest(files).release_command == ""
    assert why in warnings(files)


@pytest.mark.parametrize(
    "more",
    [
        {".env": f"DATABASE_URL={REMOTE}\nDB_HOST=db\nTEST_URL=postgres://u:p.q@127.0.0.1/x"},  # the mesh's URL wins
        {".env.example": f"DIRECT_URL={REMOTE}", "tests/.env": f"DIRECT_URL={REMOTE}"},
        {"alembic.ini": f"{ALEMBIC['alembic.ini']}; sqlalchemy.url = {REMOTE}"},
    ],
)
def test_an_address_that_a_migration_cannot_use_does_not_stop_it(more):
    assert manifest({**API, **ALEMBIC, **more}).release_command == "alembic upgrade head"


@pytest.mark.parametrize(
    "files",
    [
        node("knex", files=KNEX, prestart="npm run up", up="knex migrate:latest"),
        node("knex", files=KNEX | {"run.sh": "if true; then\nnpx knex migrate:latest\nfi\n"}, start="sh run.sh"),
        node("drizzle-kit", files=DRIZZLE | {"server.js": MIGRATOR}),
        {**API, **ALEMBIC, "db.py": "Base.metadata.create_all(engine)\n"},
        {**API, **ALEMBIC, "db.py": "def setup():\n    Base.metadata.create_all(engine)\n\nsetup()\n"},
    ],
)
def test_an_app_that_creates_its_tables_at_its_start_gets_no_release_command(files):
    assert manifest(files).release_command == ""


def test_a_release_command_of_the_project_is_kept_and_runs_on_any_database():
    found = detected(node("knex", files=KNEX | {"Procfile": "web: npm start\nrelease: ./release\n"}))["manifest"]
    assert 'release_command: "./release"' in found and INFERRED not in found


def test_an_app_gets_the_address_under_the_names_that_it_reads():
    parts = "".join(f"process.env.DB_{part}\n" for part in ("HOST", "USER", "PASSWORD", "NAME"))
    files = node("knex", files=KNEX | {"knexfile.js": parts, "server.js": ""})
    found = manifest(files)
    assert found.release_command.endswith('PGPORT="$FREECLOUD_DB_PORT"; npx knex migrate:latest')
    assert 'DB_HOST="$FREECLOUD_DB_HOST"' in found.command
    for own in (manifest(files, secrets=["DB_HOST"]), manifest(files | {".env": "DB_HOST=db.example.test"})):
        assert (own.command, own.release_command) == ("npm start", "")
    direct = {"prisma/schema.prisma": PRISMA["prisma/schema.prisma"] + 'directUrl = env("DIRECT_URL")'}
    assert manifest(node("prisma", files=PRISMA | direct)).release_command.startswith(
        'export DIRECT_URL="$DATABASE_URL"'
    )


@pytest.mark.parametrize(
    ("drivers", "code", "expected"),
    [
        ("asyncpg\npsycopg2", "create_async_engine(url)", "asyncpg"),
        ("psycopg", "create_engine(url)", "psycopg"),
        ("psycopg\npsycopg2-binary", "create_engine(url)", ""),
        ("asyncpg", "create_async_engine(url.replace('postgresql', 'postgresql+asyncpg'))", ""),
        ("psycopg", "psycopg.connect(url)", ""),
    ],
)
def test_sqlalchemy_gets_a_url_that_names_the_installed_driver(drivers, code, expected):
    files = {**API, "requirements.txt": f"fastapi\nuvicorn\n{drivers}", "db.py": f"import sqlalchemy\n{code}"}
    command = manifest(files).command
    assert command.partition("uvicorn")[0] == (
        expected and f'export DATABASE_URL="postgresql+{expected}:${{DATABASE_URL#*:}}"; '
    )


def test_djangos_commands_get_the_settings_of_the_server():
    def module(files, **options):
        return dict(manifest(files, **options).env).get("DJANGO_SETTINGS_MODULE")

    assert module(django()) == "conf.settings.live"
    assert module(django(Procfile="web: gunicorn conf.wsgi -e DJANGO_SETTINGS_MODULE=conf.other")) == "conf.other"
    assert module(django(Procfile="web: python manage.py runserver")) is None
    assert module(django("os.environ.setdefault('DJANGO_SETTINGS_MODULE', 'a' if LIVE else 'b')\n")) is None
    assert module(django(), secrets=["DJANGO_SETTINGS_MODULE"]) is None
    fixed = django() | {"manage.py": "os.environ['DJANGO_SETTINGS_MODULE'] = 'conf.settings.dev'\n"}
    assert manifest(fixed).release_command == "python manage.py migrate --noinput --settings conf.settings.live"


@pytest.mark.parametrize(
    "files",
    [
        {"conf/settings/live.py": "DATABASES = {'default': {'HOST': 'db.example.test', 'NAME': 'shop'}}\n"},
        {"conf/settings/live.py": "DATABASES = {'default': parse('postgres://u:p@db.example.test/x')}\n"},
        {".env": "POSTGRES_HOST=db.example.test\n"},
    ],
)
def test_djangos_migration_does_not_get_settings_that_name_another_server(files):
    files = django(**files, **{"conf/settings/dev.py": "DATABASES = {'default': {'ENGINE': 'sqlite3'}}\n"})
    assert "conf.settings.live" not in detected(files)["manifest"]
    assert "names another database server" in warnings(files)


def test_a_django_project_that_names_no_settings_gets_its_database_and_a_warning():
    files = django("", Procfile="web: bash start.sh") | {"manage.py": "execute_from_command_line(sys.argv)\n"}
    files |= {f"conf/migrations/{number:04}_settings.py": "" for number in range(12)}
    assert manifest(files).has_database
    assert "choose among conf.settings.live" in warnings(files)
    assert "choose among" not in warnings(files, secrets=["DJANGO_SETTINGS_MODULE"])


def test_a_start_command_that_migrates_gets_more_time_and_still_fails_early():
    files = django(Procfile="web: bash start.sh") | {"start.sh": "python manage.py migrate\ngunicorn conf.wsgi\n"}
    text = detected(files)["manifest"]
    found = draft_deploy(AppYaml(f"# detected in project p1\n{text}"), None).manifest
    assert (found.rollout.deadline_s, found.fails_fast) == (300, True)
    assert not draft_deploy(AppYaml(text), None).manifest.fails_fast  # as an app.yaml
    assert manifest(django()).rollout.deadline_s == 60


def test_other_settings_do_not_point_djangos_migration_at_the_owners_database():
    assert INFERRED in detected(django())["manifest"]
    assert manifest(django(), database=False).release_command == ""
    assert "the app has its own DATABASE_URL" in warnings(django(), database=False)


@pytest.mark.parametrize(
    ("database", "secrets", "runs"),
    [
        (
            "true",
            {"DB_HOST": "localhost", "TEST_URL": "postgres://a:b@127.0.0.1/x", "MAIL_HOST": "m.example.test"},
            True,
        ),
        ("{engine: postgres}", {"DATABASE_URL": "postgres://db.example.test/x"}, True),  # that of the mesh wins
        ("false", {"DATABASE_URL": "postgres://db.example.test/x"}, False),
        ("{engine: legacy}", {}, False),
        ("other", {}, False),
        ("true", {"DIRECT_URL": "postgresql://a:hunter2@db.example.test/x"}, False),
        ("true", {"POSTGRES_SERVER": "db.example.test"}, False),
    ],
)
def test_the_node_drops_an_inferred_migration_that_could_reach_another_database(database, secrets, runs):
    text = f"name: shop\ncommand: x\nrelease_command: up\ndatabase: {database}\n"
    draft = without_foreign_migration(draft_deploy(AppYaml(text), None), secrets)
    assert (draft.manifest.release_command, len(draft.notices)) == (("up", 0) if runs else ("", 1))
    assert "hunter2" not in str(draft.notices)


def test_an_app_yaml_gets_the_findings_as_advice():
    def advice(files, keys):
        text = json.dumps({"name": "shop", "database": True, **keys})
        return " ".join(manifest_warnings(Project(files, files), text, "app.yaml", (), {}))

    files, keys = node("knex", files=KNEX), {"install": "package.json", "command": "npm start"}
    assert "add `release_command: npx knex migrate:latest` to app.yaml" in advice(files, keys)
    assert advice(files, keys | {"release_command": "./up"}) == ""
    keys = {"install": "requirements.txt", "command": "gunicorn", "release_command": "python manage.py migrate"}
    assert "`DJANGO_SETTINGS_MODULE: conf.settings.live`" in advice(django(), keys)


def test_an_app_that_was_moved_to_postgresql_stays_there():
    findings = AppFindings(database="{engine: postgres, extensions: [vector]}")
    assert manifest(node(), findings=findings).extensions == ("vector",)
    assert manifest(node(), findings=findings, database=False).wants_postgres


@pytest.mark.parametrize(
    ("findings", "saved"),
    [
        (AppFindings(), {"kind": "auto"}),
        (AppFindings(kind="web"), {}),
        (AppFindings(kind="web", port=3000), {"listen": "3000"}),
        (AppFindings(kind="worker"), {"kind": "worker"}),
    ],
)
def test_only_a_saved_manifest_states_the_kind_and_the_port_that_were_observed(findings, saved):
    for is_saved, expected in ((True, saved), (False, {"kind": "auto"})):
        draft = Draft("", True)
        draft.choose("command", "node bot.js", "")
        draft.choose("kind", "auto", "")
        apply_findings(draft, findings, is_saved=is_saved)
        assert {key: draft.text(key) for key in draft.choices} == {"command": "node bot.js", **expected}


@pytest.mark.deadline(60)
@pytest.mark.parametrize("filler", ["\n", "a"])
def test_a_long_run_of_one_character_does_not_stall_detection(filler: str) -> None:
    """A pattern that starts again at each of these characters takes minutes."""
    package = '{"dependencies": {"pg": "*"}, "scripts": {"start": "node server.js", "migrate": "node migrate.js"}}'
    code = "connect(process.env.DATABASE_URL)\n" + filler * 250_000
    texts = {"package.json": package, "server.js": code, "migrate.js": code}
    assert "release_command" not in detect("shop", texts, texts)["manifest"]
