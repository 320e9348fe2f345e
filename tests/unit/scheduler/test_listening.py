"""`listen` and `kind: auto` in the manifest, and the findings that a release stores."""

from __future__ import annotations

from dataclasses import replace

import pytest

from consensus.ledger.records import Release
from gossip.record import ReplicaHealth, ReplicaRemark, ReplicaReport
from mesh.errors import ManifestError
from scheduler.manifest.app_yaml import AppYaml
from scheduler.manifest.drafts import draft_change, draft_deploy
from scheduler.manifest.listening_spec import Listening
from scheduler.manifest.manifest import AppKind, decode_manifest, encode_manifest
from scheduler.manifest.manifest_reader import parse
from scheduler.planning.findings import amendment

APP = "name: web\ncommand: serve\n"
AUTO = APP + "kind: auto\n"
GIVEN = ReplicaReport("web-1", "web", 1, 1, ReplicaHealth.HEALTHY, 20_000, 0, "")
OWN, WORKER = replace(GIVEN, own_port=3000), replace(GIVEN, port=0, remark=ReplicaRemark.WORKER)


def after(text: str, *rounds: list[ReplicaReport]) -> Release:
    release = Release("web", 1, "", 0, encode_manifest(parse(text)), text, 1, ())
    for reports in rounds:
        if entry := amendment(release, decode_manifest(release.manifest), reports):
            release = replace(release, manifest=entry.manifest)
        assert amendment(release, decode_manifest(release.manifest), reports) is None
    return release


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        (APP, Listening()),
        (APP + "listen: auto", Listening(True)),
        (APP + "listen: 80\nkind: service", Listening(True, 80)),
        (APP + "listen: auto\nkind: worker", Listening()),
        ("name: web\nruntime: static\nlisten: auto", Listening()),
        (AUTO, Listening(True, 0, True)),
        (AUTO + "health: {path: /}", Listening(True, 0, True, "web")),
        (AUTO + "autoscale: {min: 0, max: 2, requests: 5}", Listening(True, 0, True, "web")),
    ],
)
def test_the_keys_are_read_and_stored(text: str, expected: Listening) -> None:
    assert decode_manifest(encode_manifest(parse(text))).listening == expected


@pytest.mark.parametrize(
    ("text", "error"),
    [
        (APP + "listen: yes", "listen must be a port number or auto"),
        (APP + "listen: 70000", "listen must be between 1 and 65535"),
        (APP + "listen: [80]", "listen must be a string"),
        (APP + "listen: 9229", "which debuggers use"),
        (APP + "listen: 80\nkind: worker", "a worker has no port"),
        ("name: web\nimage: redis\nlisten: 80", "listen does not apply"),
        ("name: web\nruntime: static\nkind: auto", "`kind: auto` does not apply"),
    ],
)
def test_a_mistake_is_named(text: str, error: str) -> None:
    with pytest.raises(ManifestError, match=error):
        parse(text)


@pytest.mark.parametrize(
    ("rounds", "found_kind", "port"),
    [
        ([[replace(OWN, health=ReplicaHealth.STARTING)]], "", 0),
        ([[WORKER]], "worker", 0),
        ([[WORKER], [WORKER, OWN]], "web", 3000),
        ([[OWN], [WORKER]], "web", 3000),
        ([[OWN], [GIVEN, OWN]], "web", 3000),
        ([[OWN], [GIVEN]], "web", 0),
    ],
)
def test_a_release_keeps_what_its_replicas_report_and_passes_it_on(rounds, found_kind: str, port: int) -> None:
    release = after(AUTO, *rounds)
    drafts = draft_deploy(AppYaml(AUTO), release), draft_change(release, {"env.A": "b"}, ())
    assert decode_manifest(release.manifest).listening == Listening(
        True, 0, True, found_kind, port, found_kind == "web"
    )
    for manifest in (draft.manifest for draft in drafts):
        assert manifest.listening == Listening(True, 0, True, found_kind, port, found_kind == "web" and not port)
        assert manifest.kind is AppKind(found_kind or "web")


def test_a_stated_kind_overrides_the_findings() -> None:
    assert draft_change(after(AUTO, [WORKER]), {"kind": "web"}, ()).manifest.kind is AppKind.WEB
    assert draft_change(after(AUTO, [OWN]), {"kind": "worker"}, ()).manifest.listening == Listening()
