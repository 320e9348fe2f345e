"""The manifest keys for builds, static sites, workers, one-off commands and domains."""

import pytest

from mesh.errors import ManifestError
from scheduler.manifest.manifest import AppKind, CronJob, decode_manifest, encode_manifest
from scheduler.manifest.manifest_reader import parse
from scheduler.manifest.schedule import next_slot

WEB = "name: web\ncommand: python app.py\n"
JOB = "cron:\n  - name: mail\n    command: python mail.py\n"

NEW_KEYS = [
    WEB + "kind: worker",
    WEB + "build: make",
    WEB + "install: server/package.json",
    WEB + "install: pyproject.toml",
    WEB + "release_command: [python, manage.py, migrate]",
    WEB + JOB + "    schedule: '@daily'",
    WEB + "domains: [shop.example.com]",
    WEB + "database: shop",
    "name: site\nruntime: static\nroot: dist\nspa: true",
]


def test_new_keys_are_read():
    manifest = parse(
        WEB + "kind: worker\ndatabase: shop\nrelease_command: [echo, a b]\n" + JOB + "    schedule: 0  6 * * mon"
    )
    assert manifest.kind is AppKind.WORKER
    assert (manifest.database_app, manifest.has_database) == ("shop", False)
    assert manifest.release_command == "echo 'a b'"
    assert manifest.cron == (CronJob("mail", "0 6 * * mon", "python mail.py", 600),)


def test_domains_are_stored_as_browsers_send_them():
    assert parse(WEB + "domains: [Shop.Example.COM., straße.example]").domains == (
        "shop.example.com",
        "xn--strae-oqa.example",
    )
    assert parse(WEB + "domains: example.com").domains == ("example.com",)


def test_only_a_manifest_without_a_deadline_fails_fast():
    assert parse(WEB + "rollout: {max_surge: 2}").fails_fast
    for deadline in ("60s", "5m"):
        manifest = parse(WEB + f"rollout: {{deadline: {deadline}}}")
        assert not decode_manifest(encode_manifest(manifest)).fails_fast


@pytest.mark.parametrize("text", NEW_KEYS)
def test_the_keys_survive_encoding(text):
    manifest = parse(text)
    assert decode_manifest(encode_manifest(manifest)) == manifest


@pytest.mark.parametrize(
    ("text", "line", "cause"),
    [
        (WEB + "runtime: static", 2, "a static site has no command"),
        (WEB + "spa: true", 3, "spa applies only to static sites"),
        ("name: a\nruntime: static\nroot: ../x", 3, "root must be a relative path"),
        ("name: a\nruntime: static\nkind: worker", 3, "cannot be a worker"),
        (WEB + "kind: worker\ndomains: [a.example]", 4, "does not apply to a worker"),
        (WEB + "kind: job", 3, "one of web, worker"),
        (WEB + "build: ' '", 3, "build is empty"),
        (WEB + "database: My Shop", 3, "the name of another app"),
        (WEB + "database: shop\nenv: {DATABASE_URL: x}", 3, "`database: shop` sets DATABASE_URL"),
        (WEB + "cron: daily", 3, "a list of jobs"),
        (WEB + JOB, 4, "has no schedule"),
        (WEB + JOB + "    schedule: 0 25 * * *", 6, "bad hour"),
        (WEB + JOB + "    schedule: 0 0 6 * * *", 6, "expected 5 fields"),
        (WEB + JOB + "    schedule: 0 0 30 2 *", 6, "bad day-of-month"),
        (WEB + "cron: [{name: A, schedule: '@daily', command: x}]", 3, "invalid cron job name"),
        (WEB + JOB + "    schedule: '@daily'\n  - {name: mail, schedule: '@daily', command: x}", 7, "listed twice"),
        (WEB + "domains:\n  - a.example\n  - https://b.example/", 5, "without a scheme"),
        (WEB + "domains: ['a.example:443']", 3, "without a port"),
        (WEB + "domains: ['a*.example.com']", 3, "wildcard"),
        (WEB + "domains: [shop]", 3, "two parts"),
        (WEB + "domains: [10.0.0.1]", 3, "IP address"),
        (WEB + "domains: [other.localhost]", 3, "reserved"),
        (WEB + "domains: [a_b.example]", 3, "letters, digits or hyphens"),
        (WEB + "domains: [a.example, A.example]", 3, "listed twice"),
        (WEB + "domains: [" + "a." * 130 + "example]", 3, "longer than 253"),
        (WEB + "domains: ['☃ x.example']", 3, "internationalized"),
    ],
)
def test_a_mistake_has_its_line_and_cause(text, line, cause):
    with pytest.raises(ManifestError) as refused:
        parse(text)
    assert refused.value.line == line
    assert cause in str(refused.value)


def test_the_next_slot_is_strictly_later_and_in_utc():
    six = 6 * 3600
    assert next_slot("0 6 * * *", 0) == six
    assert next_slot("0 6 * * *", six - 0.5) == six
    assert next_slot("0 6 * * *", six) == six + 24 * 3600
