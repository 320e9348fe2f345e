"""A telemetry destination, its stored form, and the checks of a new one. No error quotes a URL or a header's value."""

from __future__ import annotations

import json
import re
from collections.abc import Iterable
from dataclasses import asdict, fields
from typing import Any
from urllib.parse import urlsplit

from daemon.monitoring.export.kinds import INTERVAL_MAX_S, KINDS
from daemon.monitoring.export.sinks.base import Target
from mesh.dataclass import dataclass
from mesh.errors import ExhaustedError, UsageError

DESTINATIONS_MAX = 8
DESTINATION_BYTES_MAX = 7 * 1024
"""All destinations together must fit into one secret."""

NAME = re.compile(r"[a-z0-9]([a-z0-9-]{0,38}[a-z0-9])?")
HEADER_NAME = re.compile(r"[!#$%&'*+.^_`|~0-9A-Za-z-]{1,128}")
HEADER_VALUE = re.compile(r"[!-~]([ -~]*[!-~])?")
OWN_HEADERS = ("connection", "content-encoding", "content-length", "content-type", "host", "transfer-encoding")


@dataclass(frozen=True, slots=True)
class Destination:
    name: str
    key: str  # random, so that a later destination of the same name has its own queues and counters
    kind: str
    signals: tuple[str, ...]
    sample_rate: float  # 0 without traces
    interval_s: int  # 0 without metrics
    added_ms: int
    target: Target

    @property
    def origin(self) -> str:
        """The scheme, host and port. The rest of the URL may be a secret."""
        parts = urlsplit(self.target.url)
        return f"{parts.scheme}://{parts.netloc.rpartition('@')[2]}"

    @property
    def is_streaming(self) -> bool:
        """Whether it needs the export process all the time."""
        return self.signals != ("alerts",)


def from_json(stored: dict[str, Any]) -> Destination:
    """Rebuild a destination from `asdict`. Fields that a newer version has added are ignored."""
    known = {field.name: stored[field.name] for field in fields(Destination)}
    target = stored["target"]
    known["target"] = Target(target["url"], target["token"], tuple((name, value) for name, value in target["headers"]))
    known["signals"] = tuple(stored["signals"])
    return Destination(**known)


def encode(destinations: Iterable[Destination]) -> bytes:
    return b"\n".join(json.dumps(asdict(each), separators=(",", ":")).encode() for each in destinations)


def decode(record: bytes) -> dict[str, Destination]:
    """Return the destinations of a record by name, in order."""
    found = [from_json(json.loads(line)) for line in record.splitlines()]
    return {each.name: each for each in sorted(found, key=lambda each: each.name)}


def check(destination: Destination) -> None:
    """Raise UsageError or ExhaustedError for a destination that no kind could use. Each sink checks the rest."""
    if not NAME.fullmatch(destination.name):
        why = "a name has 1 to 40 lowercase letters, digits or hyphens, and starts and ends without a hyphen"
        raise UsageError("invalid destination name", why=why)
    accepted = KINDS[destination.kind]
    if not destination.signals or not set(destination.signals) <= set(accepted):
        raise UsageError(f"invalid signals for {destination.kind}", why=f"it accepts {', '.join(accepted)}")
    if not 0 <= destination.sample_rate <= 1:
        raise UsageError("invalid sample rate", why="it must be between 0 and 1 (100%)")
    if "metrics" in destination.signals and not 1 <= destination.interval_s <= INTERVAL_MAX_S:
        raise UsageError("invalid metrics interval", why=f"it must be between 1 and {INTERVAL_MAX_S} seconds")
    if (size := len(encode([destination]))) > DESTINATION_BYTES_MAX:
        why = f"it takes {size} bytes with its URL, token and headers, and the limit is {DESTINATION_BYTES_MAX}"
        raise ExhaustedError("the destination is too large", why=why, code="limit.destination")
    _check_url(destination.target.url)
    _check_credentials(destination.target)


def _check_url(url: str) -> None:
    if not url.isprintable() or " " in url:
        raise UsageError("invalid URL", why="it contains a space or a control character")
    try:
        parts = urlsplit(url)
        is_valid = parts.scheme in ("http", "https") and bool(parts.hostname) and parts.port != 0
    except ValueError:
        hint = "percent-encode special characters in a password"
        raise UsageError("invalid URL", why="its host or port is malformed", hint=hint) from None
    if not is_valid:
        raise UsageError("invalid URL", why="it must start with http:// or https:// and name a host")


def _check_credentials(target: Target) -> None:
    if target.token and not HEADER_VALUE.fullmatch(target.token):
        raise UsageError("invalid token", why="it must be one line of printable ASCII")
    for number, (name, value) in enumerate(target.headers, 1):
        if not HEADER_NAME.fullmatch(name):
            raise UsageError(f"invalid name of header {number}", why="it must be one word, such as X-Api-Key")
        if name.lower() in OWN_HEADERS:
            raise UsageError(f"cannot set the header {name}", why="freecloud sets it")
        if not HEADER_VALUE.fullmatch(value):
            raise UsageError(f"invalid value of header {number}", why="it must be one line of printable ASCII")
    if len({name.lower() for name, _ in target.headers}) < len(target.headers):
        raise UsageError("a header is given twice")
