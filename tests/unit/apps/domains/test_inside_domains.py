"""Which of its own domains open an app to outside visitors."""

from dataclasses import replace

import pytest

from consensus.ledger.records import Release
from daemon.apps.domains.ownership import custom_domains, inside_domains, private_domains
from scheduler.manifest.access import loosened
from scheduler.manifest.manifest import encode_manifest
from scheduler.manifest.manifest_reader import parse
from scheduler.manifest.privacy import stated_manifest
from scheduler.manifest.rollbacks import with_access_of, with_stored
from tests.unit.apps.domains.test_ownership import Mesh

HOME = {"wiki.home.arpa", "*.wiki.lan", "nas.local/wiki"}
DOMAINS = "domains: [wiki.example.com, wiki.home.arpa, '*.wiki.lan', nas.local/wiki]\n"
WIKI = "name: wiki\ncommand: run\n"


def closed(mesh):
    return inside_domains(mesh.state, custom_domains(mesh.state))


@pytest.mark.parametrize(
    ("line", "expected"), [("", HOME), ("public: false", {*HOME, "wiki.example.com"}), ("public: true", set())]
)
def test_only_a_public_domain_opens_an_app_that_says_nothing(line, expected):
    mesh = Mesh()
    mesh.deploy("wiki", DOMAINS + line)
    assert closed(mesh) == expected
    assert private_domains(mesh.state, custom_domains(mesh.state)) == (expected if line == "public: false" else set())


def test_the_private_release_stays_closed_until_it_is_replaced():
    mesh = Mesh()
    mesh.deploy("wiki", DOMAINS + "public: false")
    mesh.end_rollout("wiki")
    mesh.deploy("wiki", DOMAINS)
    assert "wiki.example.com" in closed(mesh)
    mesh.end_rollout("wiki")
    assert closed(mesh) == HOME


@pytest.mark.parametrize(
    ("text", "stored", "is_private"),
    [
        (WIKI + "public: false", (), True),
        ('{"name": "wiki", "command": "run", "public": false}', (), True),
        (WIKI, (("public", "false"),), True),
        (WIKI + "public: false", (("public", None),), False),
        (WIKI + "# public: false\nenv: {public: 'no'}", (), False),
        (WIKI, (), False),
    ],
)
def test_a_release_without_the_field_is_private_if_its_owner_said_so(text, stored, is_private):
    encoded = encode_manifest(replace(parse(text), is_private=False, stored=stored))
    assert stated_manifest(Release("wiki", 1, "", 0, encoded, text, 0, ())).is_private == is_private


@pytest.mark.parametrize(("target", "current", "stored"), [("", "public: false", "false"), ("public: true", "", None)])
def test_a_rollback_keeps_public_false_and_never_invents_it(target, current, stored):
    earlier = parse(WIKI + target)
    assert with_stored(earlier, with_access_of(earlier, parse(WIKI + current))).stored == (("public", stored),)


def test_dropping_public_false_loosens_access():
    assert loosened(parse(WIKI + "public: false"), parse(WIKI)) == {"a release without `public: false`"}
