"""`db postgres restore` brings a database back as it was at a moment of the past."""

from daemon.config.home import Home
from tests.e2e.managed_postgres import connect
from tests.tools.schema_check import misfits_printed

SCHEMA = """
CREATE TABLE orders (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, likeness vector(2));
INSERT INTO orders (likeness) VALUES ('[1,2]'), ('[3,4]')
"""


def now(session):
    return session.execute("SELECT now()::text").fetchone()[0]


def restore(node, database, at, name):
    return node.run("db", "postgres", "restore", database, "--at", at, "--as", name, "--json")


def names(node):
    return [each["name"] for each in node.client.get("/v1/db/postgres/databases")["databases"]]


def leftovers(node):
    root = Home(node.home).postgres
    return [*root.glob("jobs/*/data"), *root.glob("jobs/*/fetch"), *root.glob("restoring-*")]


def test_a_dropped_table_comes_back(mesh):
    one, two, _ = mesh.nodes
    assert one.run("db", "postgres", "create", "past", "--extension", "vector").status == 0
    with connect(one, "past") as session:
        session.execute(SCHEMA)
        at = now(session)
        session.execute("DROP TABLE orders")

    done = restore(two, "past", at, "past_copy")
    assert done.status == 0, done.err
    assert not misfits_printed("db postgres restore", done.out)
    assert (done.json["database"], done.json["name"], done.json["done"]) == ("past", "past_copy", True)
    assert "--database past_copy" in done.json["notices"][-1]
    with connect(two, "past_copy") as session:
        session.execute("INSERT INTO orders (likeness) VALUES ('[5,6]')")
        rows = session.execute(
            "SELECT least(id, 3), likeness::text FROM orders ORDER BY likeness <-> '[6,6]'"
        ).fetchall()
    # As after any recovery, a sequence may skip values.
    assert rows == [(3, "[5,6]"), (2, "[3,4]"), (1, "[1,2]")]
    assert leftovers(two) == []


def test_a_restore_that_cannot_work_creates_nothing(mesh):
    node = mesh.nodes[2]
    for at, name, message in (
        ("2999-01-01T00:00:00Z", "unborn", "in the future"),
        ("8d ago", "unborn", "the archive reaches from"),
        ("now", "first", "already exists"),
    ):
        done = restore(node, "first", at, name)
        assert done.status != 0
        assert message in done.err
    assert "unborn" not in names(node)
