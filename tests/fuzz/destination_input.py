"""A telemetry destination, as a user pipes it to `freecloud telemetry add`."""

from __future__ import annotations

from contextlib import suppress

from cli.commands.telemetry_input import has_secret, parse_target
from daemon.monitoring.export.destinations import decode, encode
from daemon.monitoring.export.management import destination_of
from mesh.errors import ExhaustedError, UsageError
from tests.unit.monitoring.export.test_destination_input import PASTED, URL

EXAMPLES = tuple(text.encode() for text in (*(row[0] for row in PASTED), "https://u:p@[::1]:1/", "a@//[", "a: 1\na: 2"))
WORDS = (b"token: ", b"url=", b"https://", b"Host: ", b"\n", b"\r\n", b"#", b'"', b"=", b"@", b"[", b"]", b":99999")


def parse(raw: bytes) -> None:
    text = raw.decode(errors="replace")
    has_secret("otlp", text)
    for url, wants_token, names in ((None, False, ()), (URL, True, ("X-Key",))):
        with suppress(UsageError, ExhaustedError):
            destination = destination_of({"kind": "otlp", **parse_target(text, url, wants_token, names)})
            assert "@" not in destination.origin and decode(encode([destination])) == {"otlp": destination}
