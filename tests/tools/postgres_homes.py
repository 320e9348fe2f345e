"""A managed PostgreSQL server in stored homes and archives, and an app with `database: true` that is bound to it.

An archive has the data. A home has only the server's records, because a data directory takes 40 MB.
"""

from __future__ import annotations

import psycopg

from daemon.version import FEATURE_LEVEL
from tests.e2e.managed_postgres import connect
from tests.tools.backup_homes import run

POSTGRES_LEVEL = 25

APP = "ledger"
MANIFEST = f"""\
name: {APP}
command: python -m http.server --bind 127.0.0.1 $PORT
resources: {{cpu: 0.05}}
"""
SETTINGS = {"max_locks_per_transaction": "128", "work_mem": "8MB"}
READER, READER_PASSWORD = "auditor", "only the fixture accepts this"


def use_postgres(node, folder):
    (app := folder / APP).mkdir()
    for database in ("{engine: postgres, extensions: [vector]}", "true"):
        (app / "app.yaml").write_text(f"{MANIFEST}database: {database}\n")
        run(node, "deploy", str(app))
    with connect(node, APP) as session:
        session.execute("CREATE TABLE places AS SELECT '[1,2]'::vector AS place")
        session.execute(f"ALTER DATABASE {APP} SET timezone = 'Asia/Tokyo'")
    run(node, "db", "query", f"CREATE ROLE {READER} LOGIN PASSWORD '{READER_PASSWORD}'")
    run(node, "db", "query", f"GRANT ALL ON DATABASE {APP} TO {READER}")
    run(node, "apps", "stop", APP)
    run(node, "db", "postgres", "set", *(f"{name}={value}" for name, value in SETTINGS.items()))


def check_state(state):
    """Check the cluster state of a stored home."""
    database = state.postgres.database_of(APP)
    assert (database.name, database.extensions) == (APP, ("vector",))
    assert state.postgres.server.version.startswith("18.")
    assert dict(state.postgres.server.settings) == {"max_locks_per_transaction": 128, "work_mem": 8192}
    assert state.postgres.server.secret in state.secrets


def check_records(node):
    records = node.client.lines("GET", "/v1/backup/state", query={"section": "postgres", "level": FEATURE_LEVEL})
    assert any(f'"app": "{APP}", "extensions": ["vector"]' in each["fields"] for each in records)


def check_full_access(node):
    """Check that the login has all privileges, also if an earlier release granted it CONNECT."""
    acl = run(node, "db", "query", "--csv", f"SELECT datacl FROM pg_database WHERE datname = '{APP}'")  # noqa: S608
    assert f"{READER}=CTc/" in acl


def check_data(node):
    """Check a restored archive, as the app and as a role with full access, which was CONNECT up to 0.3.0."""
    check_full_access(node)
    run(node, "apps", "start", APP)
    url = run(node, "apps", "exec", APP, "-n", "--", "printenv", "DATABASE_URL").strip()
    for login in ({}, {"user": READER, "password": READER_PASSWORD}):
        with psycopg.connect(url, **login) as session:
            assert session.execute("SELECT current_user").fetchone() == (f"app_{APP.replace('-', '_')}",)
            assert session.execute("SELECT place::text FROM places").fetchall() == [("[1,2]",)]
            for name, value in (SETTINGS | {"timezone": "Asia/Tokyo"}).items():
                assert session.execute("SELECT current_setting(%s)", [name]).fetchone() == (value,)
