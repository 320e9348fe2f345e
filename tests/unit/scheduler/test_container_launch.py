"""A container's variables, files and diagnoses, and the nodes that may run it."""

from dataclasses import replace
from types import SimpleNamespace

import pytest

from consensus.ledger.records import Assignment, Release
from mesh.errors import FailedError
from scheduler.agent.container_checks import explain_no_connection
from scheduler.agent.container_launch import _copy_files, environment_of, with_node_address
from scheduler.agent.replica_files import ReplicaFolder
from scheduler.agent.replica_plan import plan_of
from scheduler.manifest.container_spec import Image
from scheduler.manifest.manifest import encode_manifest
from scheduler.manifest.manifest_reader import parse
from scheduler.planning.filters import containers

BASE = "name: web\nimage: a\n"


def plan(lines=""):
    release = Release("web", 1, "0" * 64, 0, encode_manifest(parse(BASE + lines)), "", 0, ())
    return plan_of(Assignment("web-1", "web", 1, "node", 5, 0, ""), release)


def test_variables_come_from_the_image_then_the_manifest_then_secrets():
    image = (("A", "image"), ("B", "image"), ("C", "image"), ("PATH", "/opt"), ("PORT", "1"))
    lines = "port: 81\nenv: {B: manifest, C: manifest}\nsecret_files: {/run/key: KEY}"
    found = environment_of(plan(lines), {}, image, {"C": "secret", "KEY": "only a file"})
    assert [found.get(name) for name in ("A", "B", "C", "PATH", "PORT", "KEY")] == [
        *("image", "manifest", "secret", "/opt", "81", None)
    ]


def test_a_service_without_a_port_is_not_told_one():
    assert "PORT" not in environment_of(plan("kind: service"), {}, (), {})
    assert environment_of(plan("kind: service\nport: 5"), {}, (), {})["PORT"] == "5"


def test_the_images_port_variable_stays_unless_the_user_names_a_port():
    assert environment_of(plan(), {}, (("PORT", "3000"),), {})["PORT"] == "3000"
    found = environment_of(plan("port: 81\nproject: blog"), {}, (), {})
    assert ("PORT" in found, found["HOSTNAME"]) == (False, "web-1")


def test_only_the_nodes_own_ports_get_the_nodes_address():
    variables = {
        "DATABASE_URL": "postgresql://app:pw@127.0.0.1:6432/db",
        "FREECLOUD_DB_HOST": "127.0.0.1",
        "FREECLOUD_DB_PORT": "6432",
        "AWS_ENDPOINT_URL": "http://127.0.0.1:6782",
        "AWS_ENDPOINT_URL_S3": "http://127.0.0.1:67821",
        "OTHER": "http://127.0.0.1:6782",
    }
    changed = dict(with_node_address(variables, (6432, 6782)).items() - variables.items())
    assert changed == {
        "DATABASE_URL": "postgresql://app:pw@10.0.2.2:6432/db",
        "FREECLOUD_DB_HOST": "10.0.2.2",
        "AWS_ENDPOINT_URL": "http://10.0.2.2:6782",
    }
    assert with_node_address(variables, (0,)) == variables


def test_files_are_copied_readable_and_never_from_outside_the_source(tmp_path):
    folder = ReplicaFolder(tmp_path)
    folder.tmp.mkdir()
    (folder.unpacking / "conf").mkdir(parents=True, mode=0o700)
    (folder.unpacking / "conf/a").touch(mode=0o600)
    (folder.unpacking / "link").symlink_to(tmp_path)
    with pytest.raises(FailedError, match="the source has no link"):
        _copy_files(plan("files: {link: /a}").container, folder)
    [mount] = _copy_files(plan("files: {conf: /etc/conf}").container, folder)
    assert (mount.target, (mount.source / "a").stat().st_mode & 0o777) == ("/etc/conf", 0o644)
    assert not folder.unpacking.exists()


def test_a_refused_connection_is_explained():
    assert "listen on 0.0.0.0" in explain_no_connection(80, [("127.0.0.1", 80)]).text
    assert "set `port: 3000`" in explain_no_connection(80, [("127.0.0.1", 9), ("::", 3000)]).text
    assert explain_no_connection(80, [("::", 80)]) is None


@pytest.mark.parametrize(
    ("architecture", "why", "words"),
    [("amd64", "", None), ("arm64", "", "is for amd64"), ("amd64", "it lacks runc", "lacks runc"), ("", "", "has not")],
)
def test_placement_needs_the_tools_and_the_architecture(architecture, why, words):
    manifest = parse(BASE)
    manifest = replace(manifest, container=replace(manifest.container, images=(Image("amd64", "", 0),)))
    room = SimpleNamespace(record=SimpleNamespace(architecture=architecture, why_no_containers=why))
    refusal = containers(room, SimpleNamespace(manifest=manifest))
    assert refusal is None if words is None else words in refusal
    assert containers(room, SimpleNamespace(manifest=parse("name: a\ncommand: a"))) is None
