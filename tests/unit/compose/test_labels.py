"""Labels with which a reverse proxy restricts access."""

import pytest

from tests.unit.compose.samples import problems, service, translated

AUTH = "traefik.http.middlewares.auth.basicauth.users"
GUARDED = service(f"labels: ['{AUTH}=ada:hash-of-password']")


@pytest.mark.parametrize(
    "line",
    [
        "labels: {traefik.http.middlewares.a.digestAuth.usersFile: /users}",
        "labels: [traefik.http.middlewares.a.forwardauth.address=http://sso]",
        "labels: [traefik.tcp.middlewares.a.ipwhitelist.sourcerange=10.0.0.0/8]",
        "labels: [traefik.http.routers.a.middlewares=authelia@file]",
        "labels: ['traefik.http.routers.a.rule=Host(`a.example`) && ClientIP(`10.0.0.0/8`)']",
        "labels: [traefik.frontend.auth.basic=ada]",
        "labels: {caddy.basic_auth.ada: hash}",
        "labels: {caddy_1.@denied.not: remote_ip 10.0.0.0/8}",
        "labels: {caddy.import: lan_only}",
        "labels: {swag_auth: authelia}",
        "deploy: {labels: [traefik.http.middlewares.a.ipallowlist.sourcerange=10.0.0.0/8]}",
    ],
)
def test_a_label_that_restricts_access_is_refused(line):
    (problem,) = problems(service(line))
    assert "may restrict access" in problem and "`http.password` or `http.allow`" in problem


def test_a_label_file_is_read():
    (problem,) = problems(service("label_file: web.labels"), {"web.labels": f"{AUTH}=ada:$apr1$hash\n"})
    assert problem.startswith("web.labels:1") and "apr1" not in problem


def test_other_labels_need_no_consent():
    labels = (
        "traefik.http.routers.auth.rule=Host(`auth.example`), traefik.http.routers.auth.middlewares=zip@docker, "
        "traefik.http.middlewares.zip.compress=true, caddy=auth.example, org.opencontainers.image.authors=Ada"
    )
    assert "labels" in translated(service(f"labels: [{labels}]")).ignored_note


@pytest.mark.parametrize("without", [f"web.labels={AUTH}", "web.labels"])
def test_consent_names_the_labels(without):
    assert any(f"left out web.labels={AUTH}," in each for each in translated(GUARDED, without=[without]).notices)
    assert len(problems(GUARDED, without=["unsupported"])) == 1


def test_the_services_own_rule_replaces_the_label():
    line = f"labels: [{AUTH}=x]\nports: [8080]\nx-freecloud: {{http: {{allow: [inside]}}}}"
    assert translated(service(line)).apps[0].manifest.guard.allow == ("inside",)
