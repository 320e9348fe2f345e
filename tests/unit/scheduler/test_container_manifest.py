"""The container keys of app.yaml, and what a release takes from its image."""

import json
import shlex
from dataclasses import replace

import pytest

from mesh.errors import ManifestError, UsageError
from scheduler.images.config import ImageConfig, ImageHealth, parse_config
from scheduler.manifest.container_spec import Dockerfile, Image, SharedMount
from scheduler.manifest.flat_yaml import unflatten
from scheduler.manifest.manifest import MIB, decode_manifest, encode_manifest
from scheduler.manifest.manifest_reader import parse
from scheduler.manifest.with_image import arguments_of, with_images
from scheduler.manifest.words import words_of

BASE = "name: web\nimage: redis:7\n"
IMAGES = [Image("amd64", "sha256:" + "a" * 64, 10)]
CONFIG = ImageConfig("amd64", entrypoint=("entry",), command=("serve", "all"), ports=(6379,))


def released(lines="", **config):
    return with_images(parse(BASE + lines), IMAGES, replace(CONFIG, **config))


def test_a_container_reserves_less_memory_than_its_limit_unless_it_states_one():
    manifest = parse(BASE)
    assert (manifest.resources.memory_bytes, manifest.memory_limit_bytes) == (128 * MIB, 1024 * MIB)
    assert parse(BASE + "resources: {memory: 128Mi}").memory_limit_bytes == 128 * MIB
    assert parse("name: a\ncommand: a").memory_limit_bytes == 128 * MIB


def test_a_container_survives_encoding():
    manifest, _ = released("mounts: {/a: other/data:ro}\npublish: {'127.0.0.1:15432': 5432, 80: 81}")
    stored = decode_manifest(encode_manifest(manifest))
    assert (stored, stored.container.images) == (manifest, tuple(IMAGES))
    assert stored.container.mounts == (SharedMount("/a", "other", "data", read_only=True),)
    assert (stored.network.publish, stored.container.loopback_ports) == (((80, 81), (15432, 5432)), (15432,))


@pytest.mark.parametrize(
    ("value", "wanted"),
    [
        ("true", Dockerfile()),
        ("docker/prod", Dockerfile("docker/prod")),
        ("{context: api}", Dockerfile("api/Dockerfile", "api")),
        ("{target: prod, args: {B: 1, A: ''}}", Dockerfile(target="prod", args=(("A", ""), ("B", "1")))),
    ],
)
def test_the_forms_of_dockerfile(value, wanted):
    assert parse(f"name: a\ndockerfile: {value}").container.dockerfile == wanted


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("name: a\ncommand: a\nuser: app", "user applies only to containers"),
        ("name: a\ncommand: a\nhealth: {command: a}", "health.command applies only to containers"),
        ("name: a\nimage: Not An Image", "invalid image name"),
        ("name: a\ndockerfile: ../Dockerfile", "inside the source"),
        ("name: a\ndockerfile: false", "cannot be false"),
        ("name: a\ndockerfile: {args: {'a b': c}}", "invalid build argument"),
        ("name: a\ndockerfile: {target: --help}", "invalid target"),
        (BASE + "dockerfile: true", "not both"),
        (BASE + "packages: [ffmpeg]", "does not apply to a container"),
        (BASE + "runtime: static", "does not apply to a container"),
        (BASE + "untrusted: hosted", "cannot run on untrusted nodes"),
        (BASE + "volumes: {data: data}", "absolute path"),
        (BASE + "volumes: {data: /proc/1}", "nothing can be mounted"),
        (BASE + "volumes: {data: /a}\ntmpfs: /a/", "two things are mounted at /a"),
        (BASE + "files: {../secret: /a}", "inside the source"),
        (BASE + "files: {a: /a/../b}", "absolute path"),
        (BASE + "secret_files: {/a: 'env:other'}", "name of a secret"),
        (BASE + "mounts: {/a: data}", "APP/VOLUME"),
        (BASE + "mounts: {/a: b/data, /b: c/data}", "belong to one app"),
        (BASE + "mounts: {/a: b/data}\nvolumes: {own: /own}", "belong to one app"),
        (BASE + "mounts: {/a: web/data}", "has no volume data"),
        (BASE + "mounts: {/a: b/data}\nreplicas: 2", "more than one replica"),
        (BASE + "cap_add: [SYS_ADMIN]", "cannot be added"),
        (BASE + "cap_drop: ['a b']", "invalid capability"),
        (BASE + "platform: windows/amd64", "linux/amd64 or linux/arm64"),
        (BASE + "extra_hosts: {a: b}", "IP address"),
        (BASE + "extra_hosts: {'a b': 192.0.2.1}", "invalid host name"),
        (BASE + "user: 'a b'", "invalid user"),
        (BASE + "env: {FREECLOUD_APP: a}", "reserved"),
        (BASE + "health: {path: /, command: a}", "health.path does not apply"),
        (BASE + "publish: {80: 1, '127.0.0.1:80': 2}", "published twice"),
    ],
)
def test_a_mistake_is_refused(text, words):
    with pytest.raises(ManifestError, match=words):
        parse(text)


@pytest.mark.parametrize("words", [["a", ""], ["sh", "-c", "echo \"$A\" 'b' | c\n"], ["a=b", "*", "~", "#", "\\"], []])
def test_a_list_reaches_the_container_unchanged(words):
    assert words_of(parse(f"{BASE}command: {json.dumps(words)}").command) == tuple(words)


@pytest.mark.parametrize(
    "command", ["a $PORT", 'a "$PORT"', "a && b", "a > b", "a *", "a\nb", "a 'b", "a `b`", "A=1 b", "A=1 B=2 c d"]
)
def test_shell_syntax_goes_to_a_shell(command):
    assert words_of(command) == ("/bin/sh", "-c", command)


@pytest.mark.parametrize(
    ("lines", "wanted"),
    [
        ("", "entry serve all"),
        ("command: redis-server --save ''", "entry redis-server --save ''"),
        ("command: []", "entry"),
        ("entrypoint: other", "other"),
        ("entrypoint: []\ncommand: a b", "a b"),
    ],
)
def test_entrypoint_and_command_combine_as_in_docker(lines, wanted):
    manifest = parse(BASE + lines)
    container = manifest.container
    assert shlex.join(arguments_of(container.named, container.entrypoint, manifest.command, CONFIG)) == wanted


@pytest.mark.parametrize(
    ("value", "words"), [("[]", ()), ('["a b", "$c"]', ("a b", "$c")), ("[ -e a ]", ("[", "-e", "a", "]"))]
)
def test_a_setting_may_be_a_list(value, words):
    container = parse(unflatten("web", {"image": "a", "entrypoint": value})).container
    assert (words_of(container.entrypoint), container.named) == (words, ("entrypoint",))


def test_an_image_without_a_command_is_refused():
    with pytest.raises(UsageError, match="has no command"):
        released(entrypoint=(), command=())


@pytest.mark.parametrize(
    ("lines", "config", "port", "is_guess"),
    [
        ("", {}, 6379, False),
        ("port: 1", {}, 1, False),
        ("env: {PORT: 2}", {}, 2, False),
        ("", {"ports": (), "environment": (("PORT", "3"),)}, 3, False),
        ("", {"ports": ()}, 8080, True),
        ("", {"ports": (22, 3000)}, 3000, True),
        ("", {"ports": (22, 443, 9000)}, 9000, True),
    ],
)
def test_the_port_follows_from_the_image(lines, config, port, is_guess):
    manifest, notices = released(f"publish: 10000\n{lines}", **config)
    assert (manifest.network.port, manifest.network.publish, bool(notices)) == (port, ((10000, port),), is_guess)


def test_the_manifest_overrides_the_images_health_check_and_stop_signal():
    image = {"health": ImageHealth(("check", "a b"), interval_s=5, start_s=100, retries=7), "stop_signal": "3"}
    manifest, _ = released("health: {interval: 1s}", **image)
    health = manifest.health
    assert words_of(manifest.container.health_command) == ("check", "a b")
    assert (health.interval_s, health.timeout_s, health.unhealthy_after) == (1, 30, 7)
    assert (manifest.rollout.deadline_s, manifest.fails_fast, manifest.stop.signal) == (400, True, "SIGQUIT")
    for lines in ("health: {command: []}", "health: {path: /}"):
        assert released(lines, **image)[0].container.health_command == ""
    assert released("stop: {signal: TERM}", **image)[0].stop.signal == "SIGTERM"
    assert released(stop_signal="SIGRTMIN+3")[0].stop.signal == "SIGTERM"


def test_a_configuration_is_read_and_a_damaged_one_refused():
    run = {
        "Cmd": ["a"],
        "Env": ["A=b=c", "BARE"],
        "ExposedPorts": {"80/tcp": {}, "53/udp": {}, "81": {}},
        "Healthcheck": {"Test": ["CMD-SHELL", "a || b"], "Interval": 2_000_000_000},
    }
    config = parse_config(json.dumps({"architecture": "amd64", "os": "linux", "config": run}).encode())
    assert (config.command, config.environment, config.ports) == (("a",), (("A", "b=c"),), (80, 81))
    assert config.health == ImageHealth(("/bin/sh", "-c", "a || b"), interval_s=2)
    for blob in (b"", b"[]", b'{"config": {"Cmd": "a"}}', b'{"config": {"User": 1}}'):
        with pytest.raises(UsageError, match="not valid"):
            parse_config(blob)
