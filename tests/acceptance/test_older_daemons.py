"""Today's CLI works with a daemon of 0.3.0. Of an earlier one, it only shows the version and stops it."""

import pytest

from bench.meshes import scratch
from tests.e2e.cluster import cluster
from tests.old_versions import FOURTH_RELEASE, RELEASED, THIRD_RELEASE, NoHistory, unpack
from tests.tiers import missing_data


@pytest.fixture
def node(commit, tmp_path):
    with scratch() as folder, cluster(folder) as mesh:
        try:
            mesh.environment = unpack(tmp_path / "released", commit)
        except NoHistory as error:
            missing_data(str(error))
        started = mesh.add()
        started.environment = {}  # from here on, commands are today's
        yield started


@pytest.mark.parametrize(("commit", "version"), [(RELEASED, "0.1.0"), (THIRD_RELEASE, "0.2.0")], ids=["0.1.0", "0.2.0"])
def test_an_old_daemon_is_refused_but_can_be_shown_and_stopped(node, version):
    for command in (("apps", "list"), ("storage", "mb", "notes"), ("audit",)):
        done = node.run(*command)
        assert (done.status, version in done.err, "`freecloud upgrade`" in done.err) == (4, True, True), done
    assert "notes" not in str(node.client.get("/v1/buckets"))
    done = node.run("status")
    assert (done.status, version in done.out, "`freecloud upgrade`" in done.err) == (0, True, True), done
    assert (node.run("down").status, node.pid) == (0, None)


@pytest.mark.parametrize("commit", [FOURTH_RELEASE], ids=["0.3.0"])
def test_the_previous_release_serves_the_commands(node, tmp_path):
    site = tmp_path / "site"
    site.mkdir()
    (site / "index.html").write_text("hello")
    (site / "app.yaml").write_text("name: site\nruntime: static\n")
    commands = [
        ("deploy", str(site)),
        ("apps", "set", "site", "replicas=2"),
        *(("apps", verb, "site") for verb in ("show", "why", "releases", "rollback")),
        ("storage", "upload", str(site)),
        ("storage", "status"),
        ("storage", "buckets"),
        ("auth", "tokens", "create", "ci", "--scope", "read"),
        ("auth", "tokens", "list"),
        *((noun, "list") for noun in ("apps", "nodes", "secrets", "volumes")),
        *(("nodes", verb, node.name) for verb in ("show", "why")),
        ("status",),
        ("apps", "remove", "site", "--yes"),
    ]
    for command in commands:
        done = node.run(*command)
        assert done.status == 0, (command, done.err)
