"""The built-in database, through the command and through the PostgreSQL protocol."""

from __future__ import annotations

from pathlib import Path

import psycopg
import pytest

from tests.e2e.bank_clients import connect
from tests.e2e.cluster import Cluster
from tests.e2e.sample_app import App, worked
from tests.e2e.shards import wait_placed
from tests.e2e.sql import ask


def test_rows_written_through_one_node_are_read_through_another(mesh: Cluster) -> None:
    first, second, _ = mesh.nodes
    ask(first, "CREATE TABLE guests (id int PRIMARY KEY, name text)")
    ask(first, "INSERT INTO guests VALUES ($1, $2)", "1", "Ada")
    assert ask(second, "SELECT id, name FROM guests", "--csv") == "id,name\n1,Ada\n"
    with psycopg.connect(worked(second.run("db", "url", "--tcp")).strip()) as session:
        session.execute("INSERT INTO guests VALUES (%s, %s)", [2, "Grace"])
    assert ask(first, "SELECT count(*) FROM guests", "--csv") == "count\n2\n"


def test_a_transaction_is_visible_only_after_its_commit_and_a_failed_one_changes_nothing(mesh: Cluster) -> None:
    balances = "SELECT balance FROM accounts ORDER BY id"
    with connect(mesh.nodes[0]) as writer, connect(mesh.nodes[1]) as reader:
        writer.execute("CREATE TABLE accounts (id int PRIMARY KEY, balance int CHECK (balance >= 0))")
        writer.execute("INSERT INTO accounts VALUES (1, 100), (2, 0)")
        with writer.transaction():
            writer.execute("UPDATE accounts SET balance = balance + 70 WHERE id = 2")
            writer.execute("UPDATE accounts SET balance = balance - 70 WHERE id = 1")
            assert reader.execute(balances).fetchall() == [(100,), (0,)]
        assert reader.execute(balances).fetchall() == [(30,), (70,)]
        with pytest.raises(psycopg.errors.CheckViolation), writer.transaction():
            writer.execute("UPDATE accounts SET balance = balance + 70 WHERE id = 2")
            writer.execute("UPDATE accounts SET balance = balance - 70 WHERE id = 1")
        assert reader.execute(balances).fetchall() == [(30,), (70,)]


def test_a_sharded_table_is_spread_over_the_nodes_and_joins_a_whole_table(mesh: Cluster) -> None:
    first, second, third = mesh.nodes
    ask(first, "CREATE TABLE orders (id int PRIMARY KEY, shop int, price int) WITH (shard_key = id)")
    with connect(first) as session:
        session.execute("CREATE TABLE shops (id int PRIMARY KEY, name text)")
        session.execute("INSERT INTO shops VALUES (0, 'even'), (1, 'odd')")
        session.execute("INSERT INTO orders SELECT n, mod(n, 2), n FROM generate_series(1, 200) n")
    wait_placed(first, mesh.nodes)
    with connect(second) as session:
        assert session.execute("SELECT price FROM orders WHERE id = %s", [77]).fetchall() == [(77,)]
        session.execute("UPDATE orders SET price = 0 WHERE id = 1; DELETE FROM orders WHERE id = 200")
        with pytest.raises(psycopg.errors.UniqueViolation):
            session.execute("INSERT INTO orders VALUES (77, 1, 1)")
    totals = "SELECT name, count(*), sum(price) FROM orders JOIN shops ON shops.id = shop GROUP BY name ORDER BY name"
    assert ask(third, totals, "--csv") == "name,count,sum\neven,99,9900\nodd,100,9999\n"
    assert len(third.run("db", "shards", "--json").json["holders"]) == 3


def test_an_app_gets_a_database_url_that_opens_only_its_own_tables(app: App) -> None:
    worked(app.deploy("good", database=True))
    app.until_answered("good")
    with connect(app.one) as owner:
        owner.execute("CREATE TABLE public.salaries (amount int)")
    url = app.ask("/DATABASE_URL")[1]
    with psycopg.connect(url, autocommit=True) as session:
        session.execute("CREATE TABLE notes (body text); INSERT INTO notes VALUES ('mine')")
        assert session.execute("TABLE notes").fetchall() == [("mine",)]
        with pytest.raises(psycopg.errors.InsufficientPrivilege):
            session.execute("TABLE public.salaries")
    with pytest.raises(psycopg.OperationalError, match="password authentication failed"):
        psycopg.connect(url, password="a guess")


def test_a_dump_from_one_node_is_restored_through_another(mesh: Cluster, tmp_path: Path) -> None:
    first, second, _ = mesh.nodes
    with connect(first) as session:
        session.execute("CREATE DATABASE original")
        session.execute("CREATE DATABASE restored")
    table = "CREATE TABLE kept (id int PRIMARY KEY, name text); INSERT INTO kept VALUES (1, 'Ada'), (2, NULL)"
    ask(first, table, "--database", "original")
    dump = str(tmp_path / "dump.sql")
    worked(first.run("db", "backup", dump, "--database", "original"))
    worked(second.run("db", "restore", dump, "--database", "restored"))
    assert ask(second, "SELECT * FROM kept ORDER BY id", "--csv", "--database", "restored") == "id,name\n1,Ada\n2,\n"
    assert "into an empty database" in second.run("db", "restore", dump, "--database", "restored").err
