"""MongoDB and MySQL from the catalog: the offer, the variables that a project reads, and its migrations."""

from __future__ import annotations

from typing import Any

import pytest

from daemon.apps.detection.config_files import parse_yaml
from daemon.apps.detection.env_example import given_by
from daemon.deploys.steps.inferred_migration import without_foreign_migration
from daemon.deploys.steps.servers import variables_for
from mesh.errors import ManifestError
from scheduler.manifest.app_yaml import AppYaml
from scheduler.manifest.drafts import draft_deploy
from scheduler.manifest.manifest_reader import parse
from scheduler.manifest.servers import SERVERS
from tests.unit.daemon.test_detection import FLASK, detected, manifest, package
from tests.unit.daemon.test_detection_parts import LISTENS, warnings

PRISMA = {
    "prisma/schema.prisma": 'datasource db {\n provider = "mysql"\n url = env("DATABASE_URL")\n}',
    "prisma/migrations/1/migration.sql": "",
}


def node(*names: str, code: str = "", example: str = "", **fields: Any) -> dict[str, str]:
    return package("express", *names, **fields) | {"index.js": f"{code}\n{LISTENS}", ".env.example": example}


def python(packages: str, code: str) -> dict[str, str]:
    return {"requirements.txt": f"flask {packages}".replace(" ", "\n"), "app.py": f"{FLASK}\n{code}"}


@pytest.mark.parametrize(
    ("files", "expected"),
    [
        (node("mongoose", example="MONGO_URI=<your_uri>\nMONGO_TEST_URI=\nVITE_DB_URL="), {"MONGO_URI": "mongodb.url"}),
        (node("mongoose", code="mongoose.connect(process.env.store)"), {"store": "mongodb.url"}),
        (node("mongoose", code="const DB = process.env.DATABASE"), {"DATABASE": "mongodb.url"}),
        (node("mongodb", code="const {MONGODB_URL} = process.env"), {"MONGODB_URL": "mongodb.url"}),
        (node("mongodb", example="STORE=mongodb://localhost/x\nDB_CACHE_URL=redis://x"), {"STORE": "mongodb.url"}),
        (node("prisma") | PRISMA, {"DATABASE_URL": "mysql.url"}),
        (node("mysql2", "pg", example="DATABASE_URL=mysql://localhost/x"), {"DATABASE_URL": "mysql.url"}),
        (
            node("mysql2", example="DB_CONNECTION=mysql\nDB_HOST=mysql\nDB_USERNAME=\nDB_PASS=\nMYSQL_DATABASE=x"),
            {"DB_HOST": "mysql.host", "DB_USERNAME": "mysql.user", "DB_PASS": "mysql.password"}
            | {"MYSQL_DATABASE": "mysql.database"},
        ),
        (
            node("mysql", code="mysql.createPool({host: process.env.H, port: process.env.PORT, user: process.env.U})"),
            {"H": "mysql.host", "U": "mysql.user"},
        ),
        (python("PyMySQL sqlalchemy", "import sqlalchemy\nos.getenv('DB_URL')"), {"DB_URL": "mysql.url+pymysql"}),
        (python("pymongo", "MongoClient(os.environ['STORE'])"), {"STORE": "mongodb.url"}),
    ],
)
def test_a_server_is_offered_under_the_names_that_a_project_reads(
    files: dict[str, str], expected: dict[str, str]
) -> None:
    found, key = manifest(files), next(iter(expected.values())).partition(".")[0]
    assert (dict(found.server_variables), found.servers, found.has_database) == (expected, (), False)
    assert f"with --{key}. Unlike the mesh's SQL, it keeps its data in a volume" in warnings(files)
    assert "seems to need" not in warnings(files, stored={key: "true"})
    text = detected(files)["manifest"] or ""
    assert given_by(parse_yaml(text, "")).isdisjoint(expected)
    assert given_by(parse_yaml(f"{text}{key}: true\n", "")) >= expected.keys()


def test_a_project_with_a_server_of_its_own_gets_no_offer() -> None:
    files = node("mongoose", example="MONGO_URI=")
    assert "seems to need" not in warnings(files, secrets=["MONGO_URI"])
    assert "seems to need" not in warnings(files, stored={"mongodb": "false"})
    assert "seems to need MongoDB (mongoose)" in warnings(files, secrets=["MONGO_URI"], local=["MONGO_URI"])
    assert manifest(files, secrets=["MONGO_URI"], stored={"mongodb": "true"}).server_variables


def test_postgresql_keeps_its_variable_beside_another_driver() -> None:
    either = node("mysql2", "pg", example="DATABASE_URL=")
    assert (manifest(either).has_database, "seems to need" in warnings(either)) == (True, False)
    both = manifest(node("mongoose", "pg", example="DATABASE_URL=\nDB_HOST=\nMONGO_URI="))
    assert (both.has_database, both.server_variables) == (True, (("MONGO_URI", "mongodb.url"),))


@pytest.mark.parametrize(
    ("more", "is_offered"),
    [
        ("pymysql.install_as_MySQLdb()", False),
        ("DATABASES['shop'] = {'ENGINE': 'django.db.backends.mysql'}", True),
        ("DATABASES['default'] = dj_database_url.config()", True),
        ("pymysql.connect(host='localhost')", True),
    ],
)
def test_django_with_only_sqlite_gets_no_offer_for_a_leftover_driver(more: str, is_offered: bool) -> None:
    files = {
        "requirements.txt": "django\npymysql\n",
        "manage.py": "os.environ.setdefault('DJANGO_SETTINGS_MODULE', 'config.settings')",
        "config/wsgi.py": "application = get_wsgi_application()",
        "config/settings.py": "DATABASES = {'default': {'ENGINE': 'django.db.backends.sqlite3'}}\n" + more,
    }
    assert ("seems to need MySQL" in warnings(files)) == is_offered


def test_an_address_in_the_source_is_named() -> None:
    assert "found no variables" in warnings(node("mongoose", code="mongoose.connect('mongodb://localhost/x')"))


def test_migrations_run_only_on_the_server_from_the_catalog() -> None:
    text = detected(node("prisma") | PRISMA)["manifest"] or ""
    given = {"DATABASE_URL": "mysql://app:x@my-shop-mysql/app", "MYSQL_HOST": "my-shop-mysql"}

    def command(text: str, secrets: dict[str, str]) -> str:
        return without_foreign_migration(draft_deploy(AppYaml(text), None), secrets).manifest.release_command

    assert command(f"{text}mysql: true\n", given) == "npx prisma migrate deploy"
    assert not command(f"{text}mysql: true\n", given | {"DIRECT_URL": "mysql://db.example.com/x"})
    assert not command(text, {})


def test_a_migration_leaves_the_build() -> None:
    found = manifest(node("prisma", scripts={"build": "prisma migrate deploy && tsc"}) | PRISMA)
    assert ("migrate" in found.build, "prisma migrate deploy" in found.release_command) == (False, True)


@pytest.mark.parametrize(("files", "version"), [({}, "3.12"), ({".python-version": "3.10.4"}, "3.10")])
def test_mysqlclient_gets_a_compiler_and_a_python_that_finds_its_library(files: dict[str, str], version: str) -> None:
    listed = dict(manifest(python("mysqlclient", "") | files).packages.listed)
    assert (listed["python"], {"c-compiler", "mysql-devel"} <= listed.keys()) == (version, True)


def test_the_variables_have_the_parts_of_the_address() -> None:
    found = variables_for(SERVERS["mysql"], "db", 3306, "a/b", {"A": "url+pymysql", "B": "password"}, {})
    assert (found["A"], found["B"], found["MYSQL_USER"]) == ("mysql+pymysql://app:a%2Fb@db:3306/app", "a/b", "app")


@pytest.mark.parametrize(
    ("more", "error"),
    [
        ("server_variables: {A: 'mysql://a:hunter2@b'}", "server_variables.A names no part"),
        ("server_variables: {A: redis.user}", "server_variables.A names no part"),
        ("server_variables: {PORT: mysql.port}", "cannot set 'PORT'"),
        ("mysql: true\nserver_variables: {A: mysql.url}\nenv: {A: x}", "`mysql` sets A"),
        ("mysql: true\ndatabase: true\nserver_variables: {DATABASE_URL: mysql.url}", "both `mysql` and `database`"),
        ("mysql: db\nmongodb: db", "db has another use"),
    ],
)
def test_a_mistake_is_named(more: str, error: str) -> None:
    with pytest.raises(ManifestError, match=error) as caught:
        parse(f"name: shop\ncommand: run\n{more}")
    assert "hunter2" not in str(caught.value)


def test_variables_that_default_to_a_local_redis_get_the_valkey():
    code = """
broker = os.environ.get("CELERY_BROKER_URL", "redis://localhost:6379")
results = os.getenv("RESULTS") or "redis://redis:6379/2"
cache = os.getenv("CACHE_URL", "redis://localhost:6379/1")
far = os.getenv("FAR", "redis://cache.example.test")
"""
    files = python("redis", code)
    assert not manifest(files).server_variables
    found = manifest(files, stored={"redis": "true"}).server_variables
    assert dict(found) == {"CELERY_BROKER_URL": "redis.url", "RESULTS": "redis.url"}

    further, own = {"CELERY_BROKER_URL": "url", "RESULTS": "url"}, {"CELERY_BROKER_URL": "amqp://queue.example.test"}
    values = variables_for(SERVERS["redis"], "shop-redis", 6379, "x", further, own)
    assert values["RESULTS"] == "redis://:x@shop-redis:6379"
    assert "CELERY_BROKER_URL" not in values
