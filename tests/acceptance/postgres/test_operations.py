"""The commands that show and operate the managed server, on the shared mesh."""

from tests.e2e.managed_postgres import connect, wait_for_copies
from tests.tools.schema_check import misfits_printed


def printed(node, command, *words):
    """Run a subcommand with --json, and check its output against its document."""
    done = node.run("db", "postgres", command, *words, "--json")
    assert done.status == 0, done.err
    assert not misfits_printed(f"db postgres {command}", done.out)
    return done.json


def test_status_names_the_members_and_the_guarantee(mesh):
    primary, standby, spare = wait_for_copies(mesh, 3)
    status = printed(spare, "status")
    assert status["can_fail_over"]
    assert status["writable"]
    assert "first" in status["databases"]
    assert [each["lag_bytes"] is None for each in status["members"]] == [True, False, False]
    text = standby.run("db", "postgres").out
    assert f"every commit is on {primary.name} and {standby.name}, and failover is automatic" in text
    assert [spare.name, "spare", "streaming"] in [line.split()[:3] for line in text.splitlines()]


def test_a_switchover_to_the_spare_keeps_the_rows(mesh):
    primary, _, spare = wait_for_copies(mesh, 3)
    with connect(primary) as session:
        session.execute("CREATE TABLE switched AS SELECT 7 AS id")
    assert printed(primary, "switchover", "--to", spare.name)["text"] == f"the primary is now on {spare.name}"
    with connect(primary) as session:
        assert session.execute("UPDATE switched SET id = id + 1 RETURNING id").fetchall() == [(8,)]
    assert printed(primary, "switchover", "--to", spare.name)["text"] == f"the primary is already on {spare.name}"
