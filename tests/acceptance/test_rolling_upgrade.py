"""Three nodes of each released version are upgraded by the steps of the operations guide while clients use them."""

from __future__ import annotations

import shutil
import tempfile
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from pathlib import Path

import pytest

from daemon.config.home import Home
from daemon.version import FEATURE_LEVEL, VERSION
from tests.acceptance.test_mixed_versions import older
from tests.acceptance.test_released_mesh import upgrade, use_released_version
from tests.e2e.bank_clients import connect
from tests.e2e.cluster import Cluster, Daemon, cluster, freecloud, wait_until
from tests.e2e.file_clients import BUCKETS, Filer
from tests.e2e.inserter import Inserter
from tests.e2e.steady import MIXED, copy_with
from tests.e2e.steady_client import Shot, SteadyClient
from tests.old_versions import RELEASED, SECOND_RELEASE, THIRD_RELEASE
from tests.tools.deploy_homes import APP, check_pending_secrets, deploy_word

pytestmark = [pytest.mark.nightly, pytest.mark.deadline(900)]

NEW = f"{VERSION} (level {FEATURE_LEVEL})"


@pytest.fixture
def mesh() -> Iterator[Cluster]:
    folder = Path(tempfile.mkdtemp(prefix="fc-", dir="/tmp"))
    with cluster(folder) as made:
        yield made
    shutil.rmtree(folder, ignore_errors=True)


def wait_for_writes(inserters: Sequence[Inserter], filers: Sequence[Filer]) -> None:
    """Wait until every client has had more writes acknowledged."""
    rows, changes = [each.done for each in inserters], sum(each.changes for each in filers)
    wait_until("more rows", lambda: all(each.done > count + 20 for each, count in zip(inserters, rows, strict=True)))
    wait_until("more uploads", lambda: sum(each.changes for each in filers) > changes + 10, limit_s=120)


def check_progress(new: Sequence[Daemon], old: Sequence[Daemon], version: str, level: int) -> None:
    """Check what both versions of the command print about both versions of the daemon."""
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
    warning = "runs an older daemon" if level == 12 else f"runs {former}"  # the first release reports no level
    assert f"the mesh is at feature level {level}" in done.out and warning in done.err, done
    listed = freecloud("nodes", "list", "-v", home=old[0].home).out
    versions = Counter([version] * len(old) + [VERSION] * len(new))
    assert {each: listed.count(each) for each in versions} == versions, listed
    for words in (("status",), ("nodes", "list"), ("nodes", "show", old[0].name)):
        for node in (new[0], old[0]):
            done = freecloud(*words, home=node.home, extra=old[0].environment)
            assert done.status == 0, done


@pytest.mark.parametrize(
    ("commit", "version", "level"),
    [(RELEASED, "0.1.0", 12), (SECOND_RELEASE, "0.1.0", 21), (THIRD_RELEASE, "0.2.0", 29)],
    ids=["first", "second", "third"],
)
def test_a_rolling_upgrade_under_load_loses_nothing_and_shows_its_progress(mesh, tmp_path, commit, version, level):
    use_released_version(mesh, tmp_path, commit)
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
                    check_progress(nodes[:count], nodes[count:], version, level)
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


def test_values_become_pending_once_every_node_is_upgraded(mesh: Cluster, tmp_path: Path) -> None:
    mesh.environment = older(tmp_path / "older", SECOND_RELEASE)
    first, second = mesh.start(2)
    deploy_word(first, tmp_path, "early", "replicas: 2")
    upgrade(first)
    wait_until("both nodes are alive", lambda: mesh.alive(first) == mesh.alive(second) == 2)
    assert "the old release gets these values too" in deploy_word(first, tmp_path, "right")
    assert "need a newer version" in first.run("secrets", "set", "A=1", "--app", APP, "--pending").err
    upgrade(second)
    wait_until("the upgrade is over", lambda: second.status()["mesh"]["feature_level"] == FEATURE_LEVEL)
    assert "stay pending" in deploy_word(second, tmp_path, "wrong")
    assert first.run("apps", "restart", APP).status == 0
    check_pending_secrets(first)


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
