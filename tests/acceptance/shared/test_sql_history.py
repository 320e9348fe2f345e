"""A mistake in the built-in database is undone with one command, on a mesh for which nothing was set up."""

from __future__ import annotations

from pathlib import Path

from tests.e2e.cluster import Cluster
from tests.e2e.sql import ask


def test_a_dropped_table_and_a_bad_migration_are_undone(mesh: Cluster, tmp_path: Path) -> None:
    first, second, third = mesh.nodes
    ask(first, "CREATE TABLE visitors (id serial PRIMARY KEY, name text); INSERT INTO visitors (name) VALUES ('Ada')")
    ask(second, "DROP TABLE visitors")
    listed = {each["table"]: each for each in third.client.get("/v1/db/history/tables")["tables"]}
    assert (listed["public.visitors"]["rows"], listed["public.visitors"]["dropped"]) == (1, True)
    restored = third.run("db", "history", "restore", "visitors")
    assert "restored public.visitors with 1 row" in restored.out, restored.err
    assert ask(first, "--csv", "INSERT INTO visitors (name) VALUES ('Bo') RETURNING id") == "id\n2\n"

    (tmp_path / "1_oops.sql").write_text("UPDATE visitors SET name = 'x' WHERE id > 0")
    assert first.run("db", "migrate", str(tmp_path)).status == 0
    points = second.run("db", "history", "--json").json["points"]
    point = next(each["id"] for each in points if each["reason"] == "before the migration 1_oops.sql")
    assert second.run("db", "history", "restore", "visitors", "--point", point, "--as", "earlier").status == 0
    assert ask(third, "--csv", "SELECT name FROM earlier ORDER BY id") == "name\nAda\nBo\n"
