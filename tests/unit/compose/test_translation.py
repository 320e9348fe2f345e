"""The manifests that a compose project becomes."""

from __future__ import annotations

import re

import pytest

from daemon.apps.compose.plan import Condition, Dependency, Facts, PlannedApp
from daemon.apps.compose.problems import ComposeError
from mesh.port_keys import UDP
from scheduler.images.config import ImageConfig
from scheduler.manifest.flat_yaml import flatten, unflatten
from scheduler.manifest.manifest import AppKind
from scheduler.manifest.manifest_reader import parse
from scheduler.manifest.words import words_of
from tests.unit.compose.samples import EVERY_KEY, apps_of, problems, service, translated

SHOP = EVERY_KEY["compose.yaml"]

WEB = """\
name: my-shop-web
project: my-shop
dockerfile:
  path: web/docker/Dockerfile.prod
  context: web
  target: prod
  args:
    MODE: fast
    TAG: 17
kind: web
entrypoint: [/init, "--"]
command: [serve, "--title", "My shop", "", "--price", "$5"]
user: "1000:1000"
workdir: /srv
platform: linux/arm64/v8
read_only: true
init: true
shm_size: 128Mi
stop:
  signal: SIGINT
  grace: 90s
resources:
  cpu: "0.5"
  memory: 1536Mi
  memory_reserved: 20Mi
cap_drop: [ALL]
cap_add: [CHOWN]
extra_hosts:
  nas: "192.168.1.9"
  six: "2001:db8::1"
env:
  PORT: 3000
  search.mode: fast
secret_files:
  /run/secrets/token: COMPOSE_SECRET_TOKEN_3C469E
  /run/secrets/tls/key.pem: COMPOSE_SECRET_KEY_2C70E1
  /motd: COMPOSE_CONFIG_MOTD_5FAAB3
tmpfs: ["/cache:1Mi", "/tmp:64Mi", /run]
port: 3000
publish:
  22: 22
  8080: 3000
  8081: 81
  "127.0.0.1:9000": 9100
  "127.0.0.1:9001": 9101
uses:
  database: my-shop-db
  db: my-shop-db
  pg: my-shop-db
  proxy: my-shop-proxy
  shop.db: my-shop-db
  sql: my-shop-db
  web: my-shop-web
volumes:
  sessions-1265c8:
    path: /srv/sessions
  uploads:
    path: /srv/uploads
files:
  site.conf: /etc/site.conf
  web/static: /srv/static
"""


def web(keys: str, facts: Facts | None = None, **variables: str) -> PlannedApp:
    return apps_of(translated(service(keys), None, facts, variables=variables))["web"]


def test_every_supported_key_reaches_a_readable_manifest() -> None:
    translation = translated(SHOP, EVERY_KEY)
    apps = apps_of(translation)
    assert list(apps) == ["db", "migrate", "proxy", "web"]
    assert apps["web"].text == WEB
    assert apps["web"].dependencies == (Dependency("db", Condition.HEALTHY), Dependency("migrate", Condition.COMPLETED))
    assert sorted(apps["web"].secrets.values()) == [
        "", "-----BEGIN KEY-----\r\nabc\r\n", "a\nb\n", "hello 17\n", "hunter2-secret", "hunter2-secret",
    ]  # fmt: skip
    db = apps["db"].manifest
    assert db.container is not None
    assert words_of(db.container.health_command) == ("/bin/sh", "-c", "pg_isready -U $USER")
    health = db.health
    assert (health.interval_s, health.timeout_s, health.unhealthy_after, db.container.health_start_s) == (
        60,
        1.5,
        5,
        20,
    )
    assert (db.resources.memory_bytes, apps["proxy"].manifest.replicas) == (512 << 20, 2)
    assert "time zone mounts" in translation.ignored_note
    for app in translation.apps:
        assert parse(unflatten(app.app, flatten(app.text))) == app.manifest  # as `apps set` rewrites it


def test_memory_restart_and_ulimits_reach_the_manifest() -> None:
    keys = "mem_limit: 1g\nrestart: 'no'\nulimits: {nofile: 5000}"
    assert all(key in web(keys).text for key in ("memory_reserved", "restart", "ulimits"))
    assert web(keys).manifest.resources.memory_bytes == 1 << 30


def test_names_resolve_only_within_a_network_and_to_the_service_itself() -> None:
    uses = {name: dict(app.manifest.network.uses) for name, app in apps_of(translated(SHOP, EVERY_KEY)).items()}
    assert uses["proxy"] == {"proxy": "my-shop-proxy", "web": "my-shop-web"}
    assert uses["migrate"] == dict.fromkeys(["db", "shop.db", "pg", "database"], "my-shop-db") | {"web": "my-shop-web"}


def test_a_service_name_wins_over_another_service_s_alias() -> None:
    translation = translated(service("") + "  db: {image: x, hostname: web, container_name: localhost}")
    assert translation.apps[0].manifest.network.uses == (("db", "blog-db"), ("web", "blog-web"))
    assert "several services have the host name web" in translation.notices[0]


@pytest.mark.parametrize(
    ("keys", "kind", "port", "publish"),
    [
        ("ports: [8080:80, 9000:9000]", "web", 80, ((8080, 80), (9000, 9000))),
        ("ports: [222:22, 443:443, 3000]", "web", 3000, ((222, 22), (443, 443))),
        ("ports: [5432:5432]", "service", 5432, ((5432, 5432),)),
        ("ports: [127.0.0.1:81:80]", "service", 80, ((81, 80),)),
        ("ports: [127.0.0.1:81:80]\nx-freecloud: {domains: [a.example.com]}", "web", 80, ((81, 80),)),
        ("ports: [{target: 80, app_protocol: grpc}]", "service", 80, ()),
        ("ports: [80:80, '[::]:80:80', 8000-8010:81]", "web", 80, ((80, 80), (8000, 81))),
        ("x-freecloud: {public: true, port: 81}", "web", 81, ()),
        ("ports: [80:80]\nx-freecloud: {publish: null}", "web", 80, ()),
    ],
)
def test_the_first_http_port_gets_the_url(keys: str, kind: str, port: int, publish: tuple[object, ...]) -> None:
    manifest = web(keys).manifest
    assert (manifest.kind.value, manifest.network.port, manifest.network.publish) == (kind, port, publish)


def test_udp_ports_get_no_url_and_may_share_a_number_with_another_service() -> None:
    ports = "ports: [80:80/udp, '10.0.0.5:53:53/udp', '127.0.0.1:53:53/udp', 99/udp]"
    translation = translated(service(ports) + "  other: {image: x, ports: [80:80]}")
    manifest = apps_of(translation)["web"].manifest
    assert (manifest.kind.value, manifest.network.publish) == ("service", ())
    assert manifest.container is not None and "port" not in manifest.container.named
    assert manifest.container.udp_ports == ((53, 53), (80, 80))
    assert manifest.container.port_hosts == ((UDP + 53, "10.0.0.5"),)
    assert "port 53/udp is opened only at 10.0.0.5" in translation.notices[0]


def test_a_service_without_ports_has_no_url_and_need_not_listen() -> None:
    lines = web("expose: [80]\nrestart: always").text.splitlines()
    assert lines[2:] == ["image: nginx", "kind: service", "uses:", "  web: blog-web"]


def test_two_services_cannot_publish_one_port() -> None:
    text = service("ports: [80:80]") + "  x: {image: x, ports: [80:81]}"
    assert problems(text) == ["compose.yaml:5: services.x.ports: web also publishes port 80"]


def test_app_names_are_valid_and_never_collide() -> None:
    long = "a" * 60
    apps = translated(
        f"services: {{{long}1: {{image: x}}, {long}2: {{image: x}}, Web.1: {{image: x}}}}", name=long
    ).apps
    assert len({app.app for app in apps}) == 3 and all(len(app.app) <= 40 for app in apps)
    assert "would both be blog-a-b" in problems("services: {a_b: {image: x}, a-b: {image: x}}")[0]
    foreign = Facts(apps={"blog-web": parse("name: blog-web\ncommand: x")})
    assert "does not belong to this project" in problems(service(""), None, foreign)[0]


@pytest.mark.parametrize(
    ("keys", "entrypoint", "command"),
    [
        ("command: migrate up", ("/init",), ("migrate", "up")),
        ("entrypoint: [sh, -c, 'a && b']", (), ("sh", "-c", "a && b")),
        ("", (), ("/init", "serve")),
    ],
)
def test_a_service_that_must_complete_is_a_release_command(
    keys: str, entrypoint: tuple[str, ...], command: tuple[str, ...]
) -> None:
    image = ImageConfig("amd64", entrypoint=("/init",), command=("serve",))
    app = web(f"x-freecloud: {{job: true}}\nhealthcheck: {{test: x}}\nports: [80:80]\n{keys}", Facts({"web": image}))
    manifest, container = app.manifest, app.manifest.container
    assert container is not None and app.must_complete
    assert (manifest.kind, manifest.replicas, words_of(manifest.release_command)) == (AppKind.WORKER, 0, command)
    assert (words_of(container.entrypoint) if "entrypoint" in container.named else image.entrypoint) == entrypoint


def test_a_former_job_gets_a_replica_and_other_apps_keep_their_number() -> None:
    job = web("command: x\nx-freecloud: {job: true}").manifest
    assert "replicas: 1" in web("", Facts(apps={"blog-web": job})).text
    assert not web("", Facts(apps={"blog-web": web("").manifest})).manifest.replicas_set


@pytest.mark.parametrize(
    ("command", "words"),
    [
        ("""a 'b \\n' "c\\"d" e\\ f '' $$(g h) *""", ("a", "b \\n", 'c"d', "e f", "", "$(g h)", "*")),
        ("npm install && npm start", ("npm", "install")),
        ("run 2>&1", ("run",)),
    ],
)
def test_a_command_is_split_as_docker_splits_it(command: str, words: tuple[str, ...]) -> None:
    translation = translated(service(f"command: >-\n  {command}"))
    assert words_of(translation.apps[0].manifest.command) == words
    assert any("no shell runs it" in notice for notice in translation.notices) == ("&" in command)


@pytest.mark.parametrize(
    "value", ["", "null", "~", "no", "0123", "1e3", "a: b", "a\nname: x", "a\x85b\u2028", "é", "-"]
)
def test_a_value_stays_text_in_the_manifest(value: str) -> None:
    manifest = web("environment: {a.b: '${V}'}\ncommand: [x, '${V}']", V=value).manifest
    assert (manifest.env, words_of(manifest.command)) == ((("a.b", value),), ("x", value))


def test_the_extension_takes_any_manifest_key() -> None:
    keys = "{public: '${ON}', uses: [cache], resources: {disk: 2Gi}, autoscale: {max: 3, cpu: 50%}, cron: [CRON]}"
    keys = keys.replace("CRON", "{name: a, schedule: '0 6 * * *', command: [x, y]}")
    manifest = web(f"scale: 2\nmem_limit: 1g\nx-freecloud: {keys}", ON="true").manifest
    assert manifest.public and manifest.autoscale is not None and manifest.cron[0].command == "x y"
    assert manifest.network.uses == (("cache", "cache"), ("web", "blog-web"))
    assert (manifest.resources.memory_bytes, manifest.resources.disk_bytes) == (1 << 30, 2 << 30)


def test_an_external_secret_is_one_of_the_mesh() -> None:
    app = translated(service("secrets: [key]") + "secrets: {key: {external: true, name: API_KEY}}").apps[0]
    assert app.manifest.container is not None and app.secrets == {}
    assert (app.manifest.secrets, app.manifest.container.secret_files) == (
        ("API_KEY",),
        (("/run/secrets/key", "API_KEY"),),
    )


def test_secrets_that_cannot_be_stored_are_refused() -> None:
    text = service("secrets: [key]") + "secrets: {key: {file: key}}"
    assert "is not UTF-8 text" in problems(text, {"key": b"\xff"})[0]
    assert "the limit is 60 KiB" in problems(text, {"key": "\n" * 40_000})[0]


def test_a_value_beyond_a_limit_is_lowered_with_a_notice() -> None:
    translation = translated(service("stop_grace_period: 1h"))
    assert translation.apps[0].manifest.stop.grace_s == 600
    assert translation.notices == (
        "compose.yaml:4: services.web.stop_grace_period is changed to 600s, which is the limit",
    )


def test_the_plan_shows_no_secret() -> None:
    keys = """\
command: serve --password ${API_KEY:-default-secret} --also literal-secret ${TWO}
healthcheck: {test: 'ping -p${TWO}'}
build: {args: {A: '${TWO}', NPM_TOKEN: build-secret, TWO: }}
environment: {DB_PASSWORD: literal-secret, db.password: dotted-secret, PORT: 80}"""
    translation = translated(service(keys), {"Dockerfile": ""}, variables={"TWO": "two words-secret"})
    app = translation.apps[0]
    assert "-secret" not in repr(translation) and "words" not in repr(translation)
    assert "ping -p${TWO}" in app.shown and "PORT: 80" in app.shown
    assert words_of(app.manifest.command)[2:] == ("default-secret", "--also", "literal-secret", "two", "words-secret")
    assert any("stores unencrypted" in notice for notice in translation.notices)


@pytest.mark.nightly
@pytest.mark.parametrize("value", ["hunter2", "hunter2 '$\n"])
def test_no_error_shows_the_value_of_a_variable_wherever_it_stands(value: str) -> None:
    refused = 0
    for word in re.finditer(r"(?<=[ \[])[\w./:=-]++(?<!:)(?=[,\]}\n])", SHOP):
        try:
            translated(f"{SHOP[: word.start()]}'${{V}}'{SHOP[word.end() :]}", EVERY_KEY, variables={"V": value})
        except ComposeError as error:
            refused += 1
            assert "hunter2" not in str(error).lower()
    assert refused > 40


@pytest.mark.parametrize(
    ("keys", "may_complete"),
    [
        ("restart: no", True),
        ("restart: on-failure:3", True),
        ("restart: always\ndeploy: {restart_policy: {condition: none}}", True),
        ("restart: unless-stopped", False),
        ("user: app", True),
        ("ports: [80:80]", False),
        ("ports: [80:80]\nrestart: no", True),
    ],
)
def test_a_service_may_complete_unless_it_is_always_restarted_or_publishes_a_port(
    keys: str, may_complete: bool
) -> None:
    assert translated(service(keys)).apps[0].manifest.container.may_complete == may_complete


def test_ulimits_reach_the_manifest() -> None:
    translation = translated(service("ulimits: {nofile: {soft: 1000, hard: 2000}, memlock: -1, core: 0}"))
    found = {each.name: str(each) for each in translation.apps[0].manifest.container.ulimits}
    assert (found, translation.ignored_note.endswith("ulimits.core")) == (
        {"memlock": "-1", "nofile": "1000:2000"},
        True,
    )
    assert "expected a whole number" in problems(service("ulimits: {nofile: many}"))[0]


@pytest.mark.parametrize(
    ("keys", "files", "is_pulled"),
    [
        ("build: .", {"Dockerfile": ""}, False),
        ("build: .\npull_policy: never", {"Dockerfile": ""}, False),
        ("build: .\npull_policy: always", {"Dockerfile": ""}, True),
        ("build: .", {}, True),
        ("build: {context: server, dockerfile: Dockerfile.prod}", {}, True),
    ],
)
def test_a_service_with_an_image_and_a_build_is_built_if_it_can_be(keys: str, files: dict, is_pulled: bool) -> None:
    translation = translated(service(keys), files)
    assert translation.apps[0].manifest.container.image == "nginx" * is_pulled
    assert (any("is pulled" in each for each in translation.notices), translation.ignored_note) == (is_pulled, "")


def test_an_empty_mounted_folder_is_named_as_not_shared() -> None:
    notices = translated(service("volumes: [./inbox:/inbox, ./backups:/backups]"), {"inbox/": ""}).notices
    assert [re.search(r"folder (\w+) is not shared", each)[1] for each in notices] == ["inbox", "backups"]
