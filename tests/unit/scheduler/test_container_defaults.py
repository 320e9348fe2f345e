"""The limits of a container that states none, the volumes of its image, and health commands that cannot run."""

import resource
from dataclasses import replace

import pytest

from consensus.ledger.records import Release
from daemon.config.limits import NodeLimits
from daemon.deploys.views.container_limits import limits_on_node
from mesh.added_fields import level_of
from mesh.errors import FailedError, ManifestError, UsageError
from scheduler.agent.container_launch import environment_of, limits_of
from scheduler.agent.diagnosis import explain_error
from scheduler.agent.health_programs import alternatives_of, blocking_program, unexecuted_program
from scheduler.agent.start_record import CRASHES_MAX, StartRecord
from scheduler.containers.wrapping import resource_limits
from scheduler.manifest.app_yaml import AppYaml
from scheduler.manifest.container_spec import Ulimit
from scheduler.manifest.drafts import draft_change, draft_deploy
from scheduler.manifest.image_volumes import unkept_paths, volume_name, with_carried, with_declared
from scheduler.manifest.manifest import VolumeSpec, encode_manifest
from scheduler.manifest.manifest_reader import parse
from scheduler.planning.rollout import CANNOT_START
from scheduler.runtimes.runtime import ResourceLimits
from tests.unit.scheduler.cluster import stored_at_level_29
from tests.unit.scheduler.test_container_launch import BASE, plan

OF_NODE = ResourceLimits(1.0, 1 << 30, 1 << 30)


def limits(lines="", *, is_older=False, **node):
    manifest = stored_at_level_29(parse(BASE + lines)) if is_older else parse(BASE + lines)
    return dict(each.split(": ", 1) for each in limits_on_node(manifest, NodeLimits(**node)))


def test_a_release_of_an_older_version_keeps_its_limits():
    older = stored_at_level_29(parse(BASE))
    assert (level_of(older), level_of(older.ingress_http), older.container.has_soft_disk_limit) == (0, 0, False)
    assert limits_of(older.container, OF_NODE) == OF_NODE
    base = release_of(stored_at_level_29(parse(BASE)))
    drafts = [
        draft_change(base, {"env.A": "b"}, ()),
        draft_change(base, {"ulimits.nofile": "5000"}, ()),
        draft_deploy(AppYaml(BASE), base),
    ]
    assert [each.manifest.container.docker_defaults for each in drafts] == [False, True, True]
    shown = limits(is_older=True)
    assert [shown[name] for name in ("open files", "threads", "request body at its URL")] == ["1024", "512", "256Mi"]


def test_high_defaults_apply_unless_the_manifest_or_the_nodes_owner_states_a_limit():
    shown = limits()
    assert int(shown["open files"]) == min(1 << 20, resource.getrlimit(resource.RLIMIT_NOFILE)[1])
    assert int(shown["threads"]) > 512 and "nearly full" in shown["disk outside volumes"]
    assert (shown["request body at its URL"], shown["time to respond at its URL"]) == ("64Gi", "1h")
    shown = limits(
        "resources: {disk: 1Gi}\nhttp: {max_body: 1Mi}\nulimits: {nofile: 500}", app_descriptors=300, http_answer_s=5
    )
    assert shown["open files"] == "300 (the node allows no more)" and "nearly full" not in shown["disk outside volumes"]
    assert (shown["request body at its URL"], shown["time to respond at its URL"]) == ("1Mi", "5s")


def test_ulimits_stay_below_the_daemons_hard_limits():
    found = resource_limits(OF_NODE, [Ulimit("nofile", 100, -1), Ulimit("memlock", -1, -1)])
    locked = resource.getrlimit(resource.RLIMIT_MEMLOCK)[1]
    assert (found["nofile"], found["memlock"], "fsize" in found) == ((100, 1024), (locked, locked), False)


@pytest.mark.parametrize(
    ("lines", "words"),
    [
        ("image: a\nulimits: {nofile: many}", "must be a number"),
        ("image: a\nulimits: {nofile: '9:8'}", "above its hard limit"),
        ("image: a\nulimits: {nofile: '-1:8'}", "above its hard limit"),
        ("image: a\nulimits: {core: 1}", "core"),
        ("image: a\nrestart: {policy: never}", "restart.policy"),
        ("command: a\nrestart: {policy: on-failure}", "only to containers"),
    ],
)
def test_a_wrong_ulimit_or_restart_policy_is_refused(lines, words):
    with pytest.raises(ManifestError, match=words):
        parse(f"name: web\n{lines}")


def test_a_container_with_volumes_has_one_host_name_in_all_replicas():
    first = plan("volumes: {data: /data}")
    older = replace(first, container=replace(first.container, docker_defaults=False))
    plans = (first, replace(first, replica_id="web-2"), older, plan())
    assert [environment_of(each, {}, (), {})["HOSTNAME"] for each in plans] == ["web-0", "web-0", "web-1", "web-1"]


def test_an_image_that_cannot_be_unpacked_fails_its_release_early():
    starts = StartRecord(fails_fast=True)
    for _ in range(CRASHES_MAX):
        starts.failed(explain_error(FailedError("cannot unpack image", code="image.unpack")), at_start=True)
    assert starts.waiting(1).startswith(CANNOT_START)


def declared(lines="", paths=("/data",), *, replicas=1, existing=()):
    return with_declared(parse(BASE + lines), paths, replicas=replicas, existing=existing)


def release_of(manifest):
    return Release("web", 1, "0" * 64, 0, encode_manifest(manifest), BASE, 0, ())


def test_each_volume_of_an_image_is_kept_unless_something_is_mounted_there():
    paths = ("/var/lib/db", "/a/db/", "b/db", "/tmp", "/", "/proc/x")
    manifest, notices = declared("volumes: {data: /var/lib}\ntmpfs: [/tmp]", paths)
    assert sorted(each.path for each in manifest.volumes) == ["/a/db", "/b/db", "/var/lib"]
    assert len({each.name for each in manifest.volumes}) == 3 and not any("warning" in each for each in notices)
    assert volume_name("/data") == "data-bd4741"


@pytest.mark.parametrize(
    "case",
    [
        {"replicas": 2},
        {"lines": "autoscale: {min: 1, max: 2, requests: 5}"},
        {"lines": "mounts: {/other: other/data}"},
    ],
)
def test_an_app_that_cannot_have_volumes_has_unkept_paths_with_a_reason(case):
    manifest, notices = declared(**case)
    paths, why = unkept_paths(manifest, ["/data"], case.get("replicas", 1))
    assert (manifest.volumes, notices, paths, "cannot have" in why) == ((), [], ["/data"], True)


def test_an_owner_can_give_up_the_volumes_of_the_image():
    manifest, notices = declared("volumes: {}", replicas=2)
    assert (manifest.volumes, notices, unkept_paths(manifest, ["/data"], 2)) == ((), [], ([], ""))


def test_a_volume_that_a_failed_deploy_has_filled_is_inherited_until_it_is_stated_or_given_up():
    base = release_of(with_carried(parse(BASE), [VolumeSpec("db", "/srv/db", size_bytes=5 << 30)]))
    [inherited] = draft_change(base, {"env.A": "b"}, ()).manifest.volumes
    assert inherited == VolumeSpec("db", "/srv/db", size_bytes=5 << 30, is_found=True)
    assert draft_change(base, {"volumes": "{db: /srv/db}"}, ()).manifest.volumes == (VolumeSpec("db", "/srv/db"),)
    assert draft_change(base, {"volumes": "{}"}, ()).manifest.volumes == ()


def test_later_releases_keep_the_volumes_of_the_image():
    first, _ = declared()
    base = release_of(first)
    drafts = [draft_deploy(AppYaml(BASE + "port: 81"), base), draft_change(base, {"env.A": "b"}, ())]
    assert [each.manifest.volumes for each in drafts] == [first.volumes] * 2
    grown, notices = with_declared(drafts[0].manifest, ["/data", "/new"], replicas=1, existing=())
    assert ([each.path for each in grown.volumes], len(notices)) == (["/data", "/new"], 1)
    assert declared(existing=[volume_name("/data")])[0].volumes == first.volumes
    resized = draft_deploy(AppYaml(BASE + f"volumes: {{{volume_name('/data')}: {{path: /data, size: 9Gi}}}}"), base)
    assert [each.size_bytes for each in resized.manifest.volumes] == [9 << 30]
    assert draft_change(base, {"volumes": "{}", "replicas": "2"}, ()).manifest.volumes == ()


@pytest.mark.parametrize("lines", ["replicas: 2", "volumes: {data: /data}", "mounts: {/other: other/data}"])
def test_a_release_that_would_strand_the_data_is_refused(lines):
    with pytest.raises(UsageError, match=volume_name("/data")):
        draft_deploy(AppYaml(BASE + lines), release_of(declared()[0]))


@pytest.mark.parametrize(
    ("script", "program"),
    [
        ("curl -f http://localhost/ || exit 1", "curl"),
        ("A=b curl -f 'http://localhost/?a;b' >/dev/null 2>&1 || false", "curl"),
        ("test -e /ready && curl localhost | grep ok", "curl"),
        ("curl localhost || nc -z localhost 80 || exit 1", "curl"),
        ("curl localhost || wget localhost || exit 1", ""),
        ("curl localhost; test -e /ready", ""),
        ("cd /app && curl localhost", ""),
        ("grep -q curl /status", ""),
        ("grep -q '|' curl", ""),
        ("exec 3<>/dev/tcp/localhost/80", ""),
        ("exit 127", ""),
    ],
)
def test_a_shell_command_cannot_be_executed_if_every_alternative_needs_a_missing_program(script, program):
    assert blocking_program(alternatives_of(("/bin/sh", "-c", script)), {"curl", "nc", "3"}) == program


@pytest.mark.parametrize(
    ("words", "status", "line", "program"),
    [
        (("sh", "-c", "cd /app; ./check"), 126, "sh: 1: ./check: Permission denied", "./check"),
        (("/check",), 1, "exec /check: no such file or directory", "/check"),
        (("/check",), 127, "/bin/sh: psql: not found", ""),
        (("wget", "localhost"), 1, "wget: not found", ""),
    ],
)
def test_only_the_runtime_or_the_commands_own_shell_can_report_a_missing_program(words, status, line, program):
    assert unexecuted_program(words, status, [line]) == program
