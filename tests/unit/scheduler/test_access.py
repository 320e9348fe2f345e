"""What a token for one app, or a followed repository, cannot add to its app."""

from dataclasses import fields, replace

import pytest

from scheduler.manifest.access import access_of, loosened
from scheduler.manifest.app_secrets import with_pending_secrets
from scheduler.manifest.container_spec import Container
from scheduler.manifest.manifest import Commit, Manifest, decode_manifest, encode_manifest
from scheduler.manifest.manifest_reader import parse

PROCESS, IMAGE = "name: shop\ncommand: run\n", "name: shop\nimage: shop:1\n"
MOUNT = IMAGE + "mounts: {/data: 'files/data%s'}"


@pytest.mark.parametrize(
    ("before", "after"),
    [
        (PROCESS, PROCESS + "secrets: [KEY]"),
        (PROCESS, PROCESS + "database: true"),
        (PROCESS + "database: true", PROCESS + "database: other"),
        (PROCESS + "database: true", PROCESS + "database: {engine: postgres}"),
        (PROCESS + "database: true", PROCESS + "database: {engine: neon}"),
        (PROCESS + "database: {engine: neon}", PROCESS + "untrusted: hosted\ndatabase: {engine: neon, direct: true}"),
        (PROCESS + "bucket: mine", PROCESS + "bucket: theirs"),
        (PROCESS, PROCESS + "volumes: {data: {path: data}}"),
        (PROCESS + "uses: {cache: mine}", PROCESS + "uses: {cache: theirs}"),
        (PROCESS + "database: {engine: neon}", PROCESS + "database: true"),
        (IMAGE + "publish: {18080: 80}", IMAGE + "publish: {18081: 80}"),
        (IMAGE + "publish: {'127.0.0.1:18080': 80}", IMAGE + "publish: {18080: 80}"),
        (PROCESS, PROCESS + "domains: [shop.example.com]"),
        (PROCESS, PROCESS + "public: true"),
        (PROCESS + "http: {password: ONE}", PROCESS + "http: {password: OTHER}"),
        (PROCESS, PROCESS + "untrusted: true"),
        (PROCESS, PROCESS + "untrusted: hosted"),
        (PROCESS + "kind: service", PROCESS),
        (PROCESS + "kind: worker", PROCESS + "kind: service"),
        (MOUNT % ":ro", MOUNT % ""),
    ],
)
def test_more_access_is_noticed(before, after):
    assert access_of(parse(after)) - access_of(parse(before))


@pytest.mark.parametrize(
    ("before", "after", "is_looser"),
    [
        ("password: KEY", "timeout: 5s", True),
        ("password: KEY", "allow: inside", True),
        ("allow: inside", "password: KEY", True),
        ("allow: inside", "allow: [10.0.0.0/8]", True),  # a node's `inside` may be smaller
        ("allow: 10.0.0.0/16", "allow: 10.0.0.0/8", True),
        ("allow: 0.0.0.0/0", "allow: '::1'", True),
        ("allow: 10.0.0.0/8", "allow: [10.0.0.1, inside]", True),
        ("allow: [inside, 10.0.0.0/8]", "allow: [10.1.0.0/16, inside]", False),
        ("timeout: 5s", "allow: inside", False),
    ],
)
def test_a_looser_guard_is_noticed(before, after, is_looser):
    assert bool(loosened(*(parse(f"{PROCESS}http: {{{each}}}") for each in (before, after)))) == is_looser


def test_a_guarded_app_cannot_leave_its_path_to_another_app():
    guarded = PROCESS + "http: {allow: inside}\n"
    assert loosened(parse(guarded + "domains: a.example/admin"), parse(guarded)) == {"no rule at a.example/admin"}


def test_a_guarded_apps_published_port_cannot_lead_elsewhere():
    guarded = IMAGE + "http: {allow: inside}\n"
    before, after = (guarded + each for each in ("port: 80\npublish: {2222: 22}", "port: 81\npublish: {2222: 80}"))
    assert loosened(parse(before), parse(after)) == {"the port 2222 to its port 80"}


def test_other_changes_and_the_apps_own_variables_need_no_access():
    changed = parse(PROCESS + "replicas: 3\nenv: {A: b}\ngenerated_secrets: [KEY]\nresources: {memory: 1Gi}")
    assert access_of(with_pending_secrets(changed, ["env:shop", "env:shop:2"])) == access_of(parse(PROCESS))


def test_a_published_port_is_the_same_before_the_image_has_named_its_own():
    assert access_of(parse(IMAGE + "publish: [18080]")) == access_of(parse(IMAGE + "publish: {18080: 80}"))


def test_every_field_of_a_manifest_has_been_classified():
    compared = "secrets untrusted kind domains public hosted volumes network wants_postgres extensions container"
    compared += " mounts loopback_ports project scratch_databases guard listening processes servers"
    compared += " networks is_internal udp_ports port_hosts folders node is_private"
    by_the_api = "name image dockerfile images installation main_app shares_data_with uses_main_volumes"
    harmless = """server_variables
        command source runtime install env replicas resources health constraints spread rollout restart
        also_install raises_versions
        exclusive build root spa release_command cron replicas_set deadline_set autoscale stop packages http
        generated_secrets stored origin commit entrypoint user workdir files secret_files tmpfs read_only init cap_drop
        cap_add shm_bytes architecture hostname extra_hosts health_command health_start_s named docker_defaults ulimits
        may_complete url_variable locale keeps_path discards_files"""
    names = {field.name for kind in (Manifest, Container) for field in fields(kind)}
    assert names == {*compared.split(), *by_the_api.split(), *harmless.split()}, "add the new field to `access_of`?"


def test_a_commit_is_stored():
    described = replace(parse(PROCESS), commit=Commit("A", "B"))
    assert decode_manifest(encode_manifest(described)).commit == Commit("A", "B")
