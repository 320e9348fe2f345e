"""Optional keys, and the forms of compose and .env files that Docker accepts."""

from __future__ import annotations

from pathlib import Path

import pytest

from cli.project.env_file import read_env_file
from daemon.apps.compose.loading import load
from daemon.apps.compose.plan import Facts
from daemon.apps.compose.problems import ComposeError
from mesh.errors import UsageError
from scheduler.images.config import ImageConfig
from tests.unit.compose.samples import apps_of, problems, service, source_of, translated

GREEDY = service("cap_add: [NET_ADMIN, SYS_TIME, CHOWN]\nprivileged: true\nvolumes: [/var/run/docker.sock:/run/d.sock]")
KEYS = ("web.cap_add=NET_ADMIN", "web.cap_add=SYS_TIME", "web.privileged", "web.volumes=/var/run/docker.sock")


def test_a_refusal_names_the_flags_that_leave_the_keys_out() -> None:
    with pytest.raises(ComposeError) as caught:
        translated(GREEDY)
    assert tuple(each.optional for each in caught.value.problems) == KEYS
    assert " ".join(f"--without {key}" for key in KEYS) in caught.value.hint


@pytest.mark.parametrize("without", [KEYS, ["unsupported"], ["web.cap_add", "web.privileged", "web.volumes"]])
def test_keys_that_are_left_out_are_named_and_grant_nothing(without: list[str]) -> None:
    translation = translated(GREEDY, without=without)
    assert translation.apps[0].text == translated(service("cap_add: [CHOWN]")).apps[0].text
    assert all(any(f"left out {key}," in notice for notice in translation.notices) for key in KEYS)


def test_a_remembered_choice_covers_no_other_key() -> None:
    remembered = {"blog": KEYS}.__getitem__
    assert load(source_of({"compose.yaml": GREEDY}), remembered=remembered).without == KEYS
    (problem,) = problems(GREEDY.replace("CHOWN", "SYS_ADMIN"), remembered=remembered)
    assert "SYS_ADMIN" in problem


@pytest.mark.parametrize("key", ["network_mode: service:vpn", "runtime: runsc", "volumes: [/dev/null:/a]", "imag: x"])
def test_a_key_that_restricts_and_a_mistake_cannot_be_left_out(key: str) -> None:
    assert len(problems(service(key), without=["unsupported"])) == 1


def test_a_supported_key_cannot_be_left_out() -> None:
    with pytest.raises(UsageError, match=r"cannot deploy without web\.user"):
        translated(service("user: nobody"), without=["web.user"])


def test_unusual_names_of_variables_become_secrets() -> None:
    text = service('env_file: a.env\nenvironment: ["Logging:Level=warn", "list[0]=a", ""]')
    (app,) = translated(text, {"a.env": "2FA_ENABLED=true"}).apps
    assert app.secrets == {"2FA_ENABLED": "true", "Logging:Level": "warn", "list[0]": "a"}


def test_comments_may_be_in_latin_1(tmp_path: Path) -> None:
    variables = b"# caf\xe9\n2FA=a # \x85\xff\n"
    text = b"# \xfcber\n" + service("env_file: .env\nuser: ${U}").encode()
    translation = translated(text, {".env": variables + b"U=www\nB=\xe9\n"})
    assert translation.apps[0].secrets == {"2FA": "a", "U": "www", "B": "\ufffd"}
    assert [notice[:29] for notice in translation.notices] == [".env:4: B has bytes that are "]
    (tmp_path / ".env").write_bytes(variables)
    assert read_env_file(tmp_path / ".env").values == {"2FA": "a"}
    (tmp_path / ".env").write_bytes(b"\nB=\xe9")
    with pytest.raises(UsageError, match="2: the value of B is not valid UTF-8"):
        read_env_file(tmp_path / ".env")


def test_text_after_a_closing_quote_is_refused_because_docker_would_cut_the_value_short() -> None:
    (problem,) = problems(service("env_file: a.env"), {"a.env": 'A="hunter"2'})
    assert problem.startswith("a.env:1: A: the value of A continues after its closing quote")


@pytest.mark.parametrize(("written", "user"), [("${U}:${G}", ""), ("www:${G}", "www"), ("${U}:50", "0:50")])
def test_either_half_of_a_user_may_be_empty(written: str, user: str) -> None:
    container = translated(service(f'user: "{written}"\ncap_add: [MKNOD]')).apps[0].manifest.container
    assert container is not None and (container.user, container.cap_add) == (user, ())


def test_a_non_breaking_space_is_named_although_the_parser_stops_later() -> None:
    text = service("# a comment\nuser: www").replace("image: ", "image:\N{NO-BREAK SPACE}")
    assert "non-breaking space on line 3" in problems(text)[0]


@pytest.mark.parametrize(("options", "mount"), [("bind", "/srv/media:/media"), ("bind,ro", "/srv/media:/media:ro")])
def test_a_volume_that_stands_for_a_folder_is_a_bind_mount(options: str, mount: str) -> None:
    text = service("volumes: [media:/media]") + "volumes: {media: {driver_opts: {type: none, device: /srv/media, o: "
    assert (
        translated(f"{text}'{options}'}}}}}}").apps[0].text == translated(service(f"volumes: [{mount}]")).apps[0].text
    )
    assert "driver_opts: not supported" in problems(text + "addr=nas}}}")[0]


def test_a_host_with_several_addresses_keeps_the_first() -> None:
    translation = translated(service("extra_hosts: ['nas=10.0.0.1,10.0.0.2']"))
    assert 'nas: "10.0.0.1"' in translation.apps[0].text and "only its first address" in translation.notices[0]


def test_an_anchor_may_have_dots_and_text_that_looks_like_one_stays() -> None:
    text = "x-a: &env.v1.2 {HOSTS: 'a *.example.com &b/c'}\n" + service("environment: {<<: *env.v1.2, B: a *b.c}")
    assert translated(text).apps[0].secrets == {"HOSTS": "a *.example.com &b/c", "B": "a *b.c"}
    assert "put text that starts with * in quotes" in problems(service("command: [*.txt]"))[0]


@pytest.mark.parametrize(("written", "name"), [("SIGPWR", "SIGPWR"), ("6", "SIGABRT"), ("SIGRTMIN+3", "SIGTERM")])
def test_a_container_may_have_an_unusual_stop_signal(written: str, name: str) -> None:
    translation = translated(service(f"stop_signal: {written}"))
    assert translation.apps[0].manifest.stop.signal == name
    assert any("real-time signal" in each for each in translation.notices) == (name == "SIGTERM")


def test_a_service_without_a_network_neither_reaches_others_nor_is_reached() -> None:
    translation = translated(service("network_mode: none\nports: ['8080:80']") + "  db: {image: redis}\n")
    web, db = (apps_of(translation)[name].manifest for name in ("web", "db"))
    assert web.container is not None and web.container.is_internal
    assert (web.network.uses, db.network.uses) == ((), (("db", "blog-db"),))
    assert "web has no network, so its ports are not published" in translation.notices[0]


def test_an_inline_dockerfile_is_in_the_manifest_and_the_plan_hides_its_variables() -> None:
    text = service("build:\n  dockerfile_inline: |\n    FROM a\n    RUN echo $$HOME ${TOKEN}")
    (app,) = translated(text, variables={"TOKEN": "opensesame"}).apps
    assert app.manifest.container is not None and app.manifest.container.dockerfile is not None
    assert app.manifest.container.dockerfile.text == "FROM a\nRUN echo $HOME opensesame\n"
    assert (app.paths, "opensesame" in app.shown) == ((".",), False)


def test_volumes_from_shares_the_mounts_and_the_volumes_of_the_image() -> None:
    text = service("volumes_from: ['app:ro']\nvolumes: [own:/b]")
    text += "  app: {image: php, volumes: ['code:/a', 'other:/b', /cache]}\nvolumes: {code: , other: , own: }\n"
    images = {"app": ImageConfig("amd64", volumes=("/html",)), "web": ImageConfig("amd64", volumes=("/html",))}
    apps = apps_of(translated(text, facts=Facts(images)))
    assert [each.service for each in apps["web"].dependencies] == ["app"]
    owned = {each.path: each.name for each in apps["app"].manifest.volumes}
    assert (container := apps["web"].manifest.container) is not None
    expected = {(owned[path], path, False) for path in ("/a", "/cache", "/html")} | {("own", "/b", True)}
    assert {(each.volume, each.path, not each.read_only) for each in container.mounts} == expected


@pytest.mark.parametrize("keys", ["image: mvance/unbound", "image: a, expose: [514/udp]", "image: a, ports: [53/udp]"])
def test_the_plan_says_that_services_reach_each_other_only_over_tcp(keys: str) -> None:
    server = f"  dns: {{{keys}}}\n"
    (notice,) = translated(service("user: www") + server).notices
    assert "other services reach dns by its name only over TCP" in notice
    assert not translated("services:\n" + server).notices
