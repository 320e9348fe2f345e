"""Nodes of the last release are upgraded by hand, one at a time, while clients use them."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path

import pytest

from daemon.config.home import Home
from daemon.version import FEATURE_LEVEL, VERSION
from mesh.levels import MINIMUM_LEVEL
from tests.acceptance.test_planned_stops import Data
from tests.acceptance.test_released_mesh import mesh as mesh
from tests.acceptance.test_released_mesh import upgrade, use_released_version
from tests.acceptance.test_two_nodes import wait_for_main
from tests.e2e import managed_postgres
from tests.e2e.bank_clients import connect
from tests.e2e.cluster import Cluster, Daemon, freecloud, wait_until
from tests.e2e.file_clients import BUCKETS, Filer
from tests.e2e.inserter import Inserter
from tests.e2e.managed_postgres import wait_for_copies
from tests.e2e.steady import MIXED, copy_with
from tests.e2e.steady_client import Shot, SteadyClient
from tests.old_versions import LAST_RELEASE, LAST_VERSION, RELEASED
from tests.tools.postgres_mirror import mirror_environment

pytestmark = [pytest.mark.nightly, pytest.mark.deadline(900)]

NEW = f"{VERSION} (level {FEATURE_LEVEL})"


def wait_for_writes(inserters: Sequence[Inserter], filers: Sequence[Filer]) -> None:
    """Wait until every client has had more writes acknowledged."""
    rows, changes = [each.done for each in inserters], sum(each.changes for each in filers)
    wait_until("more rows", lambda: all(each.done > count + 20 for each, count in zip(inserters, rows, strict=True)))
    wait_until("more uploads", lambda: sum(each.changes for each in filers) > changes + 10, limit_s=120)


def check_progress(new: Sequence[Daemon], old: Sequence[Daemon]) -> None:
    """Check what both versions of the command print about both versions of the daemon."""
    version, level = LAST_VERSION, MINIMUM_LEVEL
    waiting, former = [node.name for node in old], f"{version} (level {level})"
    expected = {"feature_level": level, "target_level": FEATURE_LEVEL, "waiting_for": waiting, "outdated": []}
    for node in new:
        wait_until("the upgrade is shown", lambda node=node: node.status()["upgrade"] == expected)
    sentence = f"the mesh is at feature level {level}; to reach {FEATURE_LEVEL}, upgrade {waiting[0]}"
    done = new[0].run("status")
    assert f"{NEW} on {', '.join(node.name for node in new)}; {former} on {', '.join(waiting)}" in done.out, done
    assert sentence in done.out and "this command" not in done.err, done
    done = new[0].run("nodes", "list")
    assert (done.out.count(NEW), done.out.count(former), sentence in done.err) == (len(new), len(old), True), done
    done = freecloud("status", home=old[0].home)
    assert f"the mesh is at feature level {level}" in done.out and f"runs {former}" in done.err, done
    listed = freecloud("nodes", "list", "-v", home=old[0].home).out
    versions = Counter([version] * len(old) + [VERSION] * len(new))
    assert {each: listed.count(each) for each in versions} == versions, listed
    for words in (("status",), ("nodes", "list"), ("nodes", "show", old[0].name)):
        for node in (new[0], old[0]):
            done = freecloud(*words, home=node.home, extra=old[0].environment)
            assert done.status == 0, done


def test_a_rolling_upgrade_under_load_loses_nothing_and_shows_its_progress(mesh, tmp_path):
    use_released_version(mesh, tmp_path, LAST_RELEASE)
    nodes = mesh.start(3)
    mesh.wait_voters()
    done = nodes[0].run("deploy", "--manifest", copy_with(tmp_path, 3))
    assert done.status == 0, done.err
    with connect(nodes[0]) as connection:
        connection.execute("CREATE TABLE stream (node text, number int)")
    for bucket in BUCKETS:
        nodes[0].client.call("PUT", f"/v1/buckets/{bucket}")
    inserters, filers = [Inserter(node) for node in nodes], [Filer(number, nodes) for number in range(2)]
    shots: list[Shot] = []
    with ExitStack() as load:
        for client in (*inserters, *filers):
            load.enter_context(client)
        wait_for_writes(inserters, filers)
        for count, node in enumerate(nodes, 1):
            with SteadyClient("steady", [each for each in nodes if each is not node], 20, MIXED) as visitors:
                visitors.go_on(20)
                upgrade(node)
                wait_until("every node is alive", lambda: all(mesh.alive(each) == 3 for each in nodes))
                wait_for_writes(inserters, filers)
                if count < len(nodes):
                    check_progress(nodes[:count], nodes[count:])
                else:
                    wait_until("the upgrade is over", lambda: all(each.status()["upgrade"] is None for each in nodes))
                    wait_for_writes(inserters, filers)
            shots += visitors.shots
    for node in nodes:
        assert node.status()["mesh"]["feature_level"] == FEATURE_LEVEL
        done = node.run("status")
        assert NEW in done.out and "upgrade" not in done.out + done.err, done
        with connect(node) as connection:
            rows = Counter(connection.execute("SELECT node, number FROM stream").fetchall())
        assert not [wrong for inserter in inserters for wrong in inserter.wrong(rows)]
        assert not list((node.home / "lost+found").iterdir())
        assert "Traceback" not in Home(node.home).daemon_log.read_text()
    assert not [wrong for filer in filers for wrong in filer.wrong(nodes)]
    failed = [shot for shot in shots if not shot.served]
    print(
        f"{sum(each.done for each in inserters)} inserts and {sum(each.changes for each in filers)} file changes were "
        f"acknowledged; {rows.total()} rows are stored; {len(failed)} of {len(shots)} app requests failed"
    )
    print(*failed, sep="\n")
    # The released daemon cuts the responses that pass through it. The ingress cannot repeat those, nor a POST.
    assert not [str(shot) for shot in failed if shot.wish.method == "GET" and not shot.torn]


@pytest.mark.parametrize("order", [1, -1], ids=["main-first", "second-first"])
def test_two_upgraded_nodes_get_a_main_node_that_continues_alone(mesh, tmp_path, order):
    use_released_version(mesh, tmp_path, LAST_RELEASE)
    mesh.environment |= mirror_environment()
    first, second = mesh.start(2)
    assert second.run("db", "postgres", "create", "first").status == 0
    wait_for_copies(mesh, 2)
    data = Data(mesh.nodes)
    with managed_postgres.connect(first) as session:
        session.execute("CREATE TABLE notes AS SELECT 'old' AS body")
    for node in mesh.nodes[::order]:
        upgrade(node)
        wait_for_copies(mesh, 2)
        data.check(mesh.nodes)
    wait_for_main(mesh, "n1")
    wait_until("the primary is on the main node", lambda: wait_for_copies(mesh, 2)[0] is first, limit_s=180)
    second.destroy()
    data.check([first])
    with managed_postgres.connect(first) as session:
        session.execute("INSERT INTO notes VALUES ('new')")
        assert session.execute("SELECT body FROM notes ORDER BY 1").fetchall() == [("new",), ("old",)]
    assert second.up().status == 0
    wait_for_main(mesh, "n1")
    wait_for_copies(mesh, 2)
    data.check(mesh.nodes)


def test_a_database_backup_of_the_first_release_is_restored(mesh: Cluster, tmp_path: Path) -> None:
    """That release has no other kind of backup."""
    use_released_version(mesh, tmp_path, RELEASED)
    (old,) = mesh.start(1)
    with connect(old) as connection:
        connection.execute("CREATE TABLE kept (id serial PRIMARY KEY, name text UNIQUE, price numeric, notes jsonb)")
        connection.execute("""INSERT INTO kept (name, price, notes) VALUES ('é\n"a"', 1.50, '[1]'), ('', NULL, NULL)""")
        connection.execute("CREATE VIEW shown AS SELECT id, name, price::text, notes FROM kept")
    backups = {"script": (), "folder": ("--csv",)}
    for name, flags in backups.items():
        done = old.run("db", "backup", str(tmp_path / name), *flags)
        assert done.status == 0, done
    upgrade(old)
    for name in backups:
        for words in (("query", "DROP TABLE kept CASCADE"), ("restore", str(tmp_path / name))):
            done = old.run("db", *words)
            assert done.status == 0, done
        with connect(old) as connection:
            rows = connection.execute("SELECT * FROM shown ORDER BY id").fetchall()
            assert rows == [(1, 'é\n"a"', "1.50", [1]), (2, "", None, None)]
            assert connection.execute("SELECT nextval('kept_id_seq') > 2").fetchone() == (True,)
