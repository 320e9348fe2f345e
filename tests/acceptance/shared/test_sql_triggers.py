"""A trigger's writes commit exactly once with their statement, whichever of three real nodes runs it."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.acceptance.test_sql_guarantees import DONE, told, value
from tests.e2e.bank_clients import connect
from tests.e2e.cluster import Cluster

SCHEMA = """
CREATE TABLE totals (id int PRIMARY KEY, inserts int, updates int) {sharded};
CREATE TABLE items (id int PRIMARY KEY, edits int DEFAULT 0) {sharded};
INSERT INTO totals VALUES (1, 0, 0);
INSERT INTO items VALUES (0);
CREATE FUNCTION count_edit() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN UPDATE totals SET updates = updates + 1 WHERE id = 1; NEW.edits := OLD.edits + 1; RETURN NEW; END $$;
CREATE FUNCTION count_insert() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    UPDATE totals SET inserts = inserts + 1 WHERE id = 1;
    IF NEW.id < 0 THEN RAISE EXCEPTION 'negative'; END IF;
    RETURN NULL;
END $$;
"""
TRIGGERS = """
CREATE TRIGGER edited BEFORE UPDATE ON items FOR EACH ROW EXECUTE FUNCTION count_edit();
CREATE TRIGGER inserted AFTER INSERT ON items FOR EACH ROW EXECUTE FUNCTION count_insert();
"""
INSERT = "INSERT INTO items VALUES ({})"
ROUNDS, WRITERS = 5, 6


@pytest.mark.parametrize(
    "sharded", ["", pytest.param("WITH (shard_key = id)", marks=pytest.mark.nightly)], ids=["whole", "sharded"]
)
def test_concurrent_writers_keep_a_counter_through_triggers(mesh: Cluster, sharded: str) -> None:
    def write(writer: int) -> list[str]:
        answers = []
        with connect(mesh.nodes[writer % 3]) as client:
            for number in range(writer * ROUNDS + 1, (writer + 1) * ROUNDS + 1):
                upsert = "INSERT INTO items VALUES (0) ON CONFLICT (id) DO UPDATE SET edits = -1"
                answers.append(told(client, INSERT.format(number)))
                answers.append(told(client, upsert if number % 2 else "UPDATE items SET edits = -1 WHERE id = 0"))
                assert told(client, INSERT.format(-number)) != DONE
        return answers

    with connect(mesh.nodes[0]) as admin:
        admin.execute("DROP TABLE IF EXISTS items, totals; DROP FUNCTION IF EXISTS count_edit, count_insert")
        admin.execute(SCHEMA.format(sharded=sharded).encode())
        admin.execute(TRIGGERS)
    with ThreadPoolExecutor(WRITERS) as threads:
        answers = [answer for each in threads.map(write, range(WRITERS)) for answer in each]
    assert set(answers) == {DONE}
    for node in mesh.nodes:
        with connect(node) as client:
            counted = "SELECT inserts || ' ' || updates FROM totals"
            found = "SELECT count(*) - 1 || ' ' || sum(edits) FROM items"
            assert value(client, counted) == value(client, found) == f"{ROUNDS * WRITERS} {ROUNDS * WRITERS}"


@pytest.mark.nightly
def test_neither_an_insert_permit_nor_the_worker_skips_a_new_trigger(mesh: Cluster) -> None:
    leader = mesh.leader()
    one, other = (node for node in mesh.nodes if node is not leader)
    with connect(one) as writer, connect(other) as admin:
        admin.execute("DROP TABLE IF EXISTS items, totals; DROP FUNCTION IF EXISTS count_edit, count_insert")
        admin.execute(SCHEMA.format(sharded="").encode())
        for number in range(1, 61):
            if number == 51:
                admin.execute(TRIGGERS)
            writer.execute("INSERT INTO items VALUES (%s)", (number,), prepare=True)
        with writer.cursor().copy("COPY items (id) FROM STDIN") as copy:
            copy.write("".join(f"{number}\n" for number in range(100, 300)))
        writer.execute("INSERT INTO items SELECT n FROM generate_series(1000, 200999) n WHERE n % 1000 = 0")
        long_text = INSERT.format("), (".join(map(str, range(300_000, 300_600))))
        writer.execute(long_text.encode())
        assert value(admin, "SELECT inserts FROM totals") == 10 + 200 + 200 + 600
