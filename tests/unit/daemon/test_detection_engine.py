"""Detection chooses the managed PostgreSQL server for a new app whose dependencies need it."""

from __future__ import annotations

import pytest

from daemon.apps.detection.detect import chooses_postgres
from tests.unit.daemon.test_detection import DJANGO, FLASK, detected, package

POSTGRES, VECTOR = "{engine: postgres}", "{engine: postgres, extensions: [vector]}"
READS_URL = "import dj_database_url\nDATABASES = {'default': dj_database_url.config()}"
WAGTAIL = {**DJANGO, "requirements.txt": "wagtail\npsycopg", "site_/settings.py": READS_URL}
GO_MOD = "module shop\n\nrequire (\n\tgithub.com/jackc/pgx/v5 v5.7.1\n\tgithub.com/riverqueue/river v0.14.0\n)\n"


def flask(requirements):
    return {"requirements.txt": f"flask\n{requirements}", "app.py": FLASK}


def database(files, **options):
    return next((each for each in detected(files, **options)["choices"] if each["key"] == "database"), None)


@pytest.mark.parametrize(
    ("files", "value", "cause"),
    [
        (WAGTAIL, POSTGRES, "wagtail uses full-text search"),
        (flask("procrastinate"), POSTGRES, "procrastinate uses LISTEN"),
        (flask("procrastinate\npgvector\npsycopg"), VECTOR, "pgvector needs the extension vector"),
        ({**package("pg-boss"), "Procfile": "web: node server.js"}, POSTGRES, "pg-boss"),
        ({"go.mod": GO_MOD, "main.go": "package main\nfunc main() {}"}, POSTGRES, "river"),
        ({"Gemfile": "gem 'rails'\ngem 'pg'\ngem 'neighbor'"}, VECTOR, "neighbor"),
        (
            {**WAGTAIL, "requirements.txt": "django\npsycopg", "a/views.py": "import django.contrib.postgres.search"},
            POSTGRES,
            "django.contrib.postgres.search",
        ),
        (flask("psycopg"), "true", "psycopg"),
    ],
)
def test_a_dependency_decides_the_engine(files, value, cause):
    choice = database(files, arguments=None)
    assert choice["value"] == value
    assert cause in choice["reason"]
    assert f"\ndatabase: {value}\n" in detected(files, arguments=None)["manifest"]


def test_an_app_without_a_database_gets_none():
    sqlite = "DATABASES = {'default': {'ENGINE': 'django.db.backends.sqlite3'}}"
    assert database({**DJANGO, "requirements.txt": "wagtail", "site_/settings.py": sqlite}) is None
    assert database(WAGTAIL, database=False) is None


def test_an_obstacle_leaves_the_built_in_engine_with_a_warning():
    found = detected(WAGTAIL, postgres_obstacle="downloads are disabled")
    assert not chooses_postgres(found)
    assert "\ndatabase: true\n" in found["manifest"]
    assert any(text.startswith("wagtail") and text.endswith("but downloads are disabled") for text in found["warnings"])


def test_a_worker_shares_the_database_of_the_main_app():
    files = {**flask("procrastinate"), "Procfile": "web: flask run\nworker: procrastinate worker"}
    assert database(files, process="worker")["value"] == detected(files)["name"]


def test_a_stored_engine_with_extensions_is_saved_as_it_is():
    assert f"\ndatabase: {VECTOR}\n" in detected(WAGTAIL, arguments=None, stored={"database": VECTOR})["manifest"]
