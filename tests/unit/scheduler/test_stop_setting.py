"""The `stop` block of app.yaml, and its stored forms."""

from __future__ import annotations

import pytest

from mesh.errors import ManifestError
from scheduler.manifest.manifest import Stop, decode_manifest, encode_manifest
from scheduler.manifest.manifest_reader import parse

APP = "name: web\ncommand: serve\n"


@pytest.mark.parametrize(
    ("text", "stop"),
    [
        ("", Stop("SIGTERM", 10)),
        ("stop: {signal: SIGQUIT, grace: 2m}", Stop("SIGQUIT", 120)),
        ("stop: {signal: int}", Stop("SIGINT", 10)),
        ("stop: {grace: 0s}", Stop("SIGTERM", 0)),
        ("stop: {grace: 3s}\nexclusive: true", Stop("SIGTERM", 3)),
    ],
)
def test_the_setting_is_read_and_stored(text: str, stop: Stop) -> None:
    assert decode_manifest(encode_manifest(parse(APP + text))).stop == stop


@pytest.mark.parametrize(
    ("text", "message"),
    [
        (APP + "stop: 30s", "stop must be a mapping"),
        (APP + "stop: {timeout: 30s}", "unknown key 'stop.timeout'"),
        (APP + "stop: {grace: 30}", "write 30s"),
        (APP + "stop: {grace: 11m}", "between 0s and 600s"),
        (APP + "stop: {signal: 15}", "one of SIGTERM"),
        (APP + "stop: {signal: KILL}", "grace: 0s"),
        (APP + "stop: {grace: 4s}\nexclusive: true", "at most 3s for an exclusive app"),
        ("name: web\nruntime: static\nstop: {signal: QUIT}", "static site"),
    ],
)
def test_a_mistake_is_named_with_its_line(text: str, message: str) -> None:
    with pytest.raises(ManifestError) as refused:
        parse(text)
    assert refused.value.line == 3
    assert message in f"{refused.value.what} {refused.value.hint}"
