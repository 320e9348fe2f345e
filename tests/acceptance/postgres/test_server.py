"""The managed server is the real PostgreSQL, and every node reaches its primary."""

from tests.e2e.managed_postgres import connect

SCHEMA = """
CREATE TABLE tasks (id int);
CREATE FUNCTION wake() RETURNS trigger LANGUAGE plpgsql
AS $$ BEGIN PERFORM pg_notify('tasks', NEW.id::text); RETURN NULL; END $$;
CREATE TRIGGER woken AFTER INSERT ON tasks FOR EACH ROW EXECUTE FUNCTION wake()
"""


def test_a_trigger_wakes_listeners_on_all_nodes(mesh):
    with connect(mesh.nodes[0]) as one, connect(mesh.nodes[1]) as two, connect(mesh.nodes[2]) as three:
        one.execute(SCHEMA)
        for listener in (one, two, three):
            listener.execute("LISTEN tasks")
        with connect(mesh.nodes[1]) as writer:
            assert writer.execute("INSERT INTO tasks VALUES (1) RETURNING id").fetchall() == [(1,)]
        for listener in (one, two, three):
            assert [each.payload for each in listener.notifies(timeout=60, stop_after=1)] == ["1"]
