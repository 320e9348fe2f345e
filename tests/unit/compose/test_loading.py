"""Reading compose files: their syntax, variables, merging, and the refusals."""

from __future__ import annotations

import codecs

import pytest

from daemon.apps.compose.loading import default_files, load
from daemon.apps.compose.plan import Facts
from daemon.apps.compose.problems import ComposeError
from daemon.apps.compose.sources import FILE_BYTES_MAX, PathKind, RecordedSource, Recorder
from daemon.apps.compose.translation import translate
from mesh.errors import UsageError
from tests.unit.compose.samples import EVERY_KEY, MERGED, VARIABLES, apps_of, problems, service, source_of, translated


def test_variables_have_the_values_that_docker_gives_them() -> None:
    web = translate(load(source_of(VARIABLES, "My_Blog")), Facts()).apps[0]
    assert web.manifest.env == (("dotted.name", "1"),)
    assert web.secrets == {
        "FORMS": "value value a b . d e . value .", "NESTED": "valuex {{.Name}} a}", "DOLLARS": "$SET $ $1 100$",
        "PROJECT": "my_blog", "SET": "value", "WINS": "environment", "FLOAT": "1.1", "LARGE": "1.0000005e+06",
        "SMALL": "1e-05", "OCTAL": "493", "NOT_OCTAL": "89", "GROUPED": "1000", "FLAG": "true", "WORD": "yes",
        "TIME": "22:22", "QUOTED": "1.10", "EXPORTED": "1", "SPACED": "a b", "HASH": "a#b", "YAML": "style",
        "SINGLE": "$SET \\n it's", "DOUBLE": 'value $SET \n "q" \\ \\q A', "LINES": "one\ntwo",
        "EARLIER": "1-environment", "EMPTY": "", "RAW": '"$SET" # kept',
    }  # fmt: skip


def test_the_environment_wins_over_env_files_which_replace_dot_env() -> None:
    text, files = service("environment: [A, B, C]"), {".env": "A=dot\nB=dot\nC=dot", "other.env": "A=other\nB=other"}
    assert translated(text, files, variables={"A": "shell"}).apps[0].secrets == {"A": "shell", "B": "dot", "C": "dot"}
    assert translated(text, files, env_files=["other.env"]).apps[0].secrets == {"A": "other", "B": "other"}


def test_an_unset_variable_is_reported_without_repeating_part_of_a_password() -> None:
    translation = translated(service("user: a${WHO}\nenvironment: {PASSWORD: pa$sw0rd}"))
    assert translation.notices == (
        "compose.yaml:4: the variable WHO is not set, and counts as empty",
        "compose.yaml:5: a $NAME in services.web.environment.PASSWORD is not set, and counts as empty; "
        "write $$ for a dollar sign",
    )


def test_overrides_extends_and_include_are_merged() -> None:
    project = load(source_of(MERGED))
    apps = apps_of(translate(project, Facts()))
    web = apps["web"].manifest
    assert (project.files, project.inactive) == (("compose.yaml", "compose.override.yaml"), ("base",))
    assert list(apps) == ["cache", "queue", "web", "worker"]
    assert apps["web"].secrets == {"COMMON": "1", "A": "second", "B": "first"}
    assert apps["web"].paths == ("common", "common/Dockerfile", "common/conf")
    assert web.container is not None
    assert (web.command, web.container.health_command, web.health.interval_s) == ("two", "two", 5)
    assert (web.container.user, web.container.cap_drop, web.network.publish) == ("", ("KILL",), ((80, 80), (81, 81)))
    assert {volume.path: volume.name for volume in web.volumes} == {"/data": "two", "/other": "one"}
    assert apps["worker"].secrets == {"A": "base", "B": "worker"}
    assert "workdir: /second-document" in apps["worker"].text
    assert "redis:7" in apps["cache"].text and "nats:2" in apps["queue"].text
    assert [project.services[name].mounts[0].source for name in ("cache", "queue")] == ["cache/data", "spool"]


def test_files_are_found_and_paths_start_at_the_first_one() -> None:
    files = {"docker-compose.yml": "", "compose.yml": "", "docker-compose.override.yml": ""}
    assert default_files(source_of(files)) == ("compose.yml", "docker-compose.override.yml")
    assert default_files(source_of({"compose.override.yml": ""})) == ()
    with pytest.raises(UsageError, match="found no compose file"):
        load(source_of({}))
    files = {
        "deploy/a.yml": "services: {web: {build: ..}}",
        "b.yml": "services: {web: {env_file: x}}",
        "Dockerfile": "",
    }
    source = source_of(files | {"deploy/x": "A=$A", "deploy/.env": "A=1"})
    for project in (
        load(source, ["deploy/a.yml", "./b.yml"]),
        load(source, (), {"COMPOSE_FILE": "deploy/a.yml:b.yml"}),
    ):
        app = translate(project, Facts()).apps[0]
        assert (app.app, app.paths, app.secrets) == ("deploy-web", (".", "Dockerfile"), {"A": "1"})


def test_the_name_comes_from_the_flag_the_variable_the_file_or_the_folder() -> None:
    named, variables = source_of({"compose.yaml": "name: ${N:-file}\n" + service("")}), {"COMPOSE_PROJECT_NAME": "env"}
    assert [load(named, (), variables, name="flag").name, load(named, (), variables).name] == ["flag", "env"]
    assert load(named).name == "file"
    assert load(source_of({"compose.yaml": service("")}, "_My Blog_2.0")).name == "myblog-20"
    with pytest.raises(UsageError, match="--name"):
        load(source_of({"compose.yaml": service("")}, "日本"))


def test_profiles_choose_the_services_and_only_those_are_checked() -> None:
    text = service("") + "  tool: {image: x, profiles: [a, b]}\n  root: {image: x, profiles: [c], privileged: true}"
    assert list(apps_of(translated(text))) == ["web"]
    assert list(apps_of(translated(text, profiles=["b"]))) == ["tool", "web"]
    assert list(apps_of(translated(text, {".env": "COMPOSE_PROFILES=x, a"}))) == ["tool", "web"]
    assert "services.root.privileged" in problems(text, profiles=["*"])[0]


def test_profiles_that_leave_out_all_of_the_source_are_named() -> None:
    text = service("") + "  api: {build: ., profiles: [back, all]}\n  tool: {image: x, profiles: [tools]}"
    files = {"Dockerfile": "FROM x"}
    notice = "none of the project's own code is deployed; for api, add `--profile back`"
    assert notice in translated(text, files).notices
    assert notice not in translated(text, files, profiles=["all"]).notices


def test_a_recording_holds_only_what_was_used_and_gives_the_same_result() -> None:
    recorder = Recorder(source_of(EVERY_KEY | {"private.txt": "x"}), {"TAG": "18", "AWS_SECRET": "x", "HOME": "/root"})
    first = translate(load(recorder, (), recorder), Facts())
    assert (recorder.variables, set(recorder.files)) == ({"TAG": "18"}, {"compose.yaml", ".env", "key.pem"})
    replay = RecordedSource(recorder.name, recorder.kinds, recorder.files)
    assert translate(load(replay, (), recorder.variables), Facts()) == first


def test_files_from_windows_are_read() -> None:
    text = service("env_file: .\\conf\\app.env\nenvironment:\n  B: |\n    é\n    x").replace("\n", "\r\n")
    files = {"conf/app.env": "A=1\r\n".encode("utf-16")}
    assert translated(text.encode("utf-16"), files).apps[0].secrets == {"A": "1", "B": "é\nx\n"}


REFUSED = [
    ("privileged: true", "privileged: not supported"),
    ("network_mode: host", "network_mode: not supported"),
    ("devices: [/dev/dri]", "devices: not supported"),
    ("deploy: {resources: {reservations: {devices: [{}]}}}", "deploy.resources.reservations.devices: not supp"),
    ("enviroment: {}", "enviroment: unknown key (did you mean 'environment'?)"),
    ("cap_add: [NET_ADMIN]", "cap_add: the capability NET_ADMIN is not supported"),
    ("ports: [53:53/sctp]", "ports: the SCTP port 53 is not supported"),
    ("ports: [53:53/udp, 53:54/udp]", "ports: port 53/udp is published twice"),
    ("ports: [80-81:80-82]", "ports: the two port ranges differ"),
    ("ports: [1-60000:1-60000]", "ports: a service can have at most 128 ports"),
    ("ports: [80:80, 80:81]", "ports: port 80 is published twice"),
    ("ports: [70000]", "ports: expected a port from 1 to 65535"),
    ("volumes: [/var/run/docker.sock:/s]", "volumes: Docker's socket"),
    ("volumes: [/proc/../sys:/host]", "volumes: the system path"),
    ("volumes: [data:/data]", "volumes: data is not defined under the top-level `volumes`"),
    ("volumes: [./a:data]", "volumes: expected [SOURCE:]/TARGET"),
    ("volumes: [./a.conf:/a.conf]", "volumes: the file ./a.conf does not exist"),
    ("volumes: [../a.conf:/a.conf]", "volumes: the file ../a.conf is outside"),
    ("volumes: [./app.db:/app.db]", "volumes: ./app.db is a database"),
    ("volumes: [{type: npipe, target: /a}]", "volumes.type: the type npipe is not supported"),
    ("volumes: [./a:/proc/a]", "volumes: volumes.a-"),
    ("build: https://example.com/a.git", "build: a URL is not supported"),
    ("build: .\npull_policy: build", "build: Dockerfile does not exist"),
    ("build: {dockerfile_inline: FROM x, dockerfile: a}", "build.dockerfile_inline: give `dockerfile` or"),
    ("volumes_from: ['container:db']", "volumes_from: a container outside the project is not supported"),
    ("volumes_from: [db]", "volumes_from: there is no service db"),
    ("networks: [default]\nnetwork_mode: none", "networks: a service with `network_mode: none` cannot join"),
    ("stop_signal: SIGNONE", "stop_signal: stop.signal must be the name of a signal"),
    ("env_file: /etc/passwd", "env_file: /etc/passwd is outside the folder"),
    ("environment: [A: b]", "environment: expected NAME=VALUE"),
    ("environment: [a/b=c]", "environment: invalid variable name"),
    ("environment: {FREECLOUD_APP: a}", "environment.FREECLOUD_APP: the name is reserved"),
    ("environment: {A: '${B:?set B}'}", "environment.A: the variable B is required, and is not set (set B)"),
    ("environment: {A: '${B/a/b}'}", "environment.A: invalid ${...} expression"),
    ("environment: {A: '${B:-'}", "environment.A: invalid ${...} expression"),
    ("secrets: [a]", "secrets: a is not defined"),
    ("networks: [a]", "networks.a: the network is not defined"),
    ("networks: {default: {ipv4_address: 10.0.0.2}}", "networks.default.ipv4_address: not supported"),
    ("extra_hosts: [a:gateway]", "extra_hosts: extra_hosts.a must be an IP address or host-gateway"),
    ("depends_on: [db]", "depends_on.db: there is no service db"),
    ("depends_on: [web]", "depends_on: the dependencies form a cycle: web -> web"),
    ("extends: web", "extends: the services extend each other"),
    ("extends: db", "extends: there is no service db"),
    ("command: echo 'a", "command: the command has an unmatched quote"),
    ("healthcheck: {test: [curl, a]}", "healthcheck.test: expected NONE, or CMD"),
    ("stop_grace_period: 10", "stop_grace_period: expected a duration"),
    ("mem_limit: lots", "mem_limit: expected a size"),
    ("mem_limit: 1k", "mem_limit: resources.memory must be between"),
    ("init: maybe", "init: expected true or false"),
    ("platform: windows/amd64", "platform: platform must be linux/amd64 or linux/arm64"),
    ("x-freecloud: {domain: a.example}", "x-freecloud.domain: unknown key 'domain' (did you mean 'domains'?)"),
    ("x-freecloud: {project: other}", "x-freecloud.project: this key cannot be changed"),
    ("volumes: ['../a:/a', {type: bind, source: '', target: /b}]", "volumes.source: expected a path"),
    ("volumes: [{type: volume, target: a}]", "volumes.target: expected an absolute path"),
    ("scale: many", "scale: expected a whole number"),
    ("cpus: half", "cpus: expected a number"),
    ("extra_hosts: [nas]", "extra_hosts: expected HOST=ADDRESS"),
    ("command: a (b)", "command: the command has an unmatched quote or parenthesis"),
    ("command: " + "a " * 201, "command: the command has 201 words"),
]


@pytest.mark.parametrize(("keys", "expected"), REFUSED, ids=lambda value: value[:30])
def test_a_refusal_names_the_file_the_line_and_the_key(keys: str, expected: str) -> None:
    (found,) = problems(service(keys), {"app.db": ""})
    assert found.startswith(f"compose.yaml:4: services.web.{expected}")


def test_all_problems_are_reported_together_with_their_own_files() -> None:
    text = service("privileged: true\nuser: no one\nenv_file: a.env\nnetworks: [n]") + "networks: {n: {driver: ipvlan}}"
    others = {"compose.override.yaml": "services:\n  web:\n    ports: [1/sctp, 2/sctp]", "a.env": "A=1\n\nB='hunter2"}
    assert [each.split(": ")[:2] for each in problems(text, others)] == [
        ["a.env:3", "B"],
        ["compose.override.yaml:3", "services.web.ports"],
        ["compose.override.yaml:3", "services.web.ports"],
        ["compose.yaml:4", "services.web.privileged"],
        ["compose.yaml:5", "services.web.user"],
        ["compose.yaml:8", "networks.n.driver"],
    ]


def test_a_refused_key_with_its_default_value_is_only_ignored() -> None:
    translation = translated(service("privileged: false\nnetwork_mode: bridge\ndevices: []\nrestart: always\nx-a: 1"))
    assert translation.ignored_note.endswith("ignored: devices, network_mode, privileged")


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        (b"# nothing", "1: the file is empty"),
        (b"- a", "1: expected a mapping, got a list"),
        (b"version: '3'", "1: services: the project has no services"),
        (b"services:\n\tweb: {}", "2: invalid YAML"),
        (b"a: 1\nb: 'hunter2\nc: 3\n", "2: invalid YAML"),
        (b"a: 1\nb: *hunter2", "2: the alias has no anchor"),
        (b"a: &a [*a]", "1: the alias has no anchor"),
        (b"a: !hunter2 x", "1: the only tags are"),
        (b"a: !!python/object/apply:os.getcwd []", "1: the only tags are"),
        (b"a: 1\na: 2", "2: a: the key is already on line 1"),
        (b"a: {{hunter2}}", "1: a key must be text"),
        (b"a: {<<: 1}", "1: <<: only mappings can be merged"),
        (b"a: 1\nb: caf\xe9", "2: the text is not valid UTF-8"),
        (b"a: \x1b[2J", "1: control characters"),
        (b'a: "\\0"', "1: text cannot contain a NUL"),
        (b"a: " + b"[" * 200, "1: the file is nested deeper than 32"),
        (b"include: [compose.yaml]", "1: include: the files include each other"),
        (codecs.BOM_UTF8 + b" " * FILE_BYTES_MAX, "1: compose.yaml is larger than 512 KiB"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_a_broken_file_is_refused_without_quoting_it(text: bytes, expected: str) -> None:
    (found,) = problems(text)
    assert found.startswith(f"compose.yaml:{expected}") and "hunter2" not in found


def test_aliases_and_variables_cannot_expand_without_bound(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("daemon.apps.compose.nodes.WORK_MAX", 2000)
    aliases = "x-0: &a0 [a, a]\n" + "".join(f"x-{n + 1}: &a{n + 1} [*a{n}, *a{n}]\n" for n in range(28))
    assert "expands to more than" in problems(aliases + service(""))[0]
    assert "expands to more than" in problems(service(""), {".env": "A=a\n" + "A=$A$A\n" * 60})[0]


def test_a_link_out_of_the_project_is_never_read() -> None:
    files = {"compose.yaml": service("env_file: link").encode(), "link": b"A=1"}
    with pytest.raises(ComposeError, match="link is outside the folder"):
        load(RecordedSource("blog", {"link": PathKind.OUTSIDE}, files))


def test_a_message_cannot_control_the_terminal() -> None:
    assert problems(service('"\\e[2J\\n": 1')) == ["compose.yaml:4: services.web.\\x1b[2J\\n: unknown key"]
