"""What `freecloud upgrade` says about the apps of a node of the last release."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from bench.meshes import scratch
from cli.ssh.remote.daemons import Daemon as RemoteDaemon
from cli.upgrade.access_changes import closed_apps, closed_domains, closed_files, narrowed_apps
from cli.upgrade.database_changes import database_changes
from tests.e2e.cluster import Daemon, cluster, wait_until
from tests.e2e.engine import engine_in
from tests.e2e.front import deploy_app
from tests.e2e.ports import deploy_echo
from tests.old_versions import LAST_RELEASE, NoHistory, unpack
from tests.tiers import missing_data

pytestmark = pytest.mark.nightly


@pytest.fixture
def node() -> Iterator[Daemon]:
    with scratch() as folder, cluster(folder) as mesh:
        try:
            mesh.environment |= unpack(folder / "old", LAST_RELEASE)
        except NoHistory as error:
            missing_data(str(error))
        yield mesh.add("--ingress", "0.0.0.0:0")


def closed(node: Daemon) -> list[str]:
    return [each.removeprefix("outside visitors will no longer reach ") for each in closed_apps(node.client.get)]


def test_it_names_the_apps_and_ports_that_close_unless_the_owner_has_chosen(node: Daemon) -> None:
    assert node.run("secrets", "set", "WORD", stdin="a password").status == 0
    deploy_app(node, "wiki", http={"password": "WORD"})
    wiki = "wiki at /apps/wiki/; to publish it, run `freecloud apps set wiki public=true`"
    assert closed(node) == [wiki]

    deploy_app(node, "shop", public=True, publish=18071)
    assert narrowed_apps(node.client.get) == []
    deploy_app(node, "family", http={"allow": ["inside"]})
    (narrowed,) = narrowed_apps(node.client.get)
    assert "`http.allow` of family will no longer admit visitors who come from the router" in narrowed
    assert deploy_echo(node, node.home.parent, "echo", "publish: 18072").status == 0
    echo = "echo at TCP port 18072; to publish it, run `freecloud apps set echo public=true`"
    assert closed(node) == [echo, wiki]
    assert node.run("apps", "set", "echo", "public=true").status == 0
    assert closed(node) == [wiki]

    assert node.run("down", "--now").status == 0
    assert node.up("--expose", "all").status == 0
    wait_until("no app closes", lambda: closed(node) == [])


def test_it_names_the_domains_that_close(node: Daemon) -> None:
    deploy_app(node, "wiki", domains=["wiki.example.com", "wiki.home.arpa"])
    home, uncertain = closed_domains(node.client.get)
    assert "reach wiki at wiki.home.arpa;" in home and "app.yaml of wiki says `public: false`" in uncertain
    assert node.run("apps", "set", "wiki", "public=false").status == 0
    (stored,) = closed_domains(node.client.get)
    assert "reach wiki at wiki.example.com, wiki.home.arpa;" in stored


def test_it_names_the_apps_of_read_only_shares(node: Daemon, tmp_path: Path) -> None:
    for name, flags in (("media", ()), ("files", ("--writable",))):
        (tmp_path / name).mkdir()
        assert node.run("shares", "add", str(tmp_path / name), *flags).status == 0
        (source := tmp_path / f"of-{name}").mkdir()
        idle = "command: sleep 1000\nkind: worker\nreplicas: 0"
        (source / "app.yaml").write_text(f"name: of-{name}\n{idle}\nfolders: {{data: {tmp_path / name}}}\n")
        assert node.run("deploy", str(source)).status == 0
    (notice,) = closed_files(node.client.get)
    assert notice.startswith("of-media will no longer read") and f"`find {tmp_path}/media -user root" in notice


def test_it_names_the_roles_whose_connect_becomes_all(node: Daemon, tmp_path: Path) -> None:
    def query(sql: str) -> object:
        return RemoteDaemon(node.home).get("/v1/db/query", request={"sql": sql, "read_only": True})["rows"]

    def get_as_if_public(path: str) -> object:
        answer = node.client.get(path)
        for each in answer.get("instances", ()):
            each["host"] = "db.example.com"
        return answer

    assert database_changes(node.client.get, query, 30) == []
    with engine_in(tmp_path) as engine:
        assert node.run("db", "attach", "shop", "--database", stdin=engine.create("shop")).status == 0
    grants = "CREATE ROLE ada LOGIN; GRANT CONNECT ON DATABASE shop, freecloud TO ada"
    assert node.run("db", "query", grants).status == 0
    (role,) = database_changes(node.client.get, query, 30)
    assert role.startswith("the role ada can change and drop the tables of shop, so its CONNECT becomes ALL")
    assert "db attach shop --database --replace" in database_changes(get_as_if_public, query, 30)[1]
