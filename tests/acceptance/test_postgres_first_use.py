"""On one node: the deploy that creates the PostgreSQL server, and changes of databases that are interrupted."""

from itertools import count

import psycopg
import pytest

from bench.meshes import scratch
from mesh.errors import FreecloudError
from tests.e2e import postgres_faults
from tests.e2e.cluster import cluster
from tests.e2e.managed_postgres import PATH, connect
from tests.tools.postgres_mirror import mirror_environment

pytestmark = pytest.mark.nightly

DATABASES = f"{PATH}/databases"
APP = "name: shop\ncommand: exec python3 -m http.server $PORT\n"


@pytest.fixture(scope="module")
def node():
    environment = mirror_environment()
    with scratch() as folder, cluster(folder) as made:
        made.environment |= environment | postgres_faults.environment(folder / "faults")
        yield made.start(1)[0]


def states(node):
    return {each["name"]: each["state"] for each in node.client.get(DATABASES)["databases"]}


def test_a_first_deploy_that_failed_on_the_built_in_engine_can_go_on_with_postgres(node, tmp_path):
    def deploy(more, *flags):
        (tmp_path / "app.yaml").write_text(APP + more)
        return node.run("deploy", str(tmp_path), *flags)

    assert deploy("database: true\nrelease_command: 'false'\n").status == 1
    with connect(node, "freecloud") as built_in:
        built_in.execute("CREATE TABLE app_shop.half_done (id int)")
    wanted = "database: {engine: postgres}\nrelease_command: echo migrating $FREECLOUD_DB_NAME\n"
    assert "start a PostgreSQL server" in deploy(wanted, "--plan").out
    assert "secret KEY is not set" in deploy(wanted + "secrets: [KEY]\n").err
    with pytest.raises(FreecloudError, match="no PostgreSQL server"):
        node.client.get(PATH)

    done = deploy(wanted)
    assert done.status == 0, done.err
    for text in ("downloading PostgreSQL", "starting PostgreSQL 18", "keeps 1 table", "migrating shop"):
        assert text in done.err
    assert node.run("apps", "exec", "shop", "--", "printenv", "DATABASE_URL").out.strip().endswith("/shop")
    assert "db postgres drop shop" in node.run("apps", "remove", "shop").out
    assert "using the existing PostgreSQL database shop" in deploy(wanted).err
    node.client.delete("/v1/apps/shop")
    assert "deleted the PostgreSQL database shop" in node.run("apps", "purge", "shop", "--yes").out
    assert node.client.get("/v1/removed-apps")["apps"] == []


def create(node):
    node.client.post(DATABASES, {"name": "again", "extensions": ["vector"]}, timeout=300)


def drop(node):
    node.client.call("DELETE", f"{DATABASES}/again", timeout=300)


def is_interrupted(node, change, step):
    countdown = node.home.parent / "faults" / postgres_faults.COUNTDOWN
    countdown.write_text(str(step))
    try:
        change(node)
    except FreecloudError as error:
        assert error.what == postgres_faults.MESSAGE
        return True
    finally:
        countdown.unlink()
    return False


@pytest.mark.parametrize("remedy", [create, drop])
@pytest.mark.parametrize("change", [create, drop])
def test_either_command_completes_a_change_that_stopped_after_any_step(node, change, remedy):
    node.client.post(DATABASES, {"name": "first"}, timeout=300)
    for step in count(1):
        if change is drop:
            create(node)
            with connect(node, "again") as session:
                session.execute("CREATE TABLE dropped ()")
        if not is_interrupted(node, change, step):
            break
        if remedy is create:
            create(node)
            with connect(node, "again") as session:
                session.execute("CREATE TABLE dropped (v vector)")
        if "again" in states(node):
            drop(node)
        with connect(node) as session:
            left = "SELECT datname FROM pg_database UNION SELECT rolname FROM pg_roles"
            assert not {"again", "app_again"} & {name for (name,) in session.execute(left)}
        with pytest.raises(psycopg.OperationalError, match='database "again" does not exist'):
            connect(node, "again")
    assert step > 6
    if change is create:
        drop(node)
