"""The values that an app's own secrets had when its stored releases last ran, so that a rollback can restore them.

They are one encrypted record for each app. A value is forgotten with the last release that ran with it, and the oldest
ones go first when the record is full.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Mapping
from typing import NamedTuple

EARLIER_SECRETS = "earlier-env:"
"""With the app's name, the name of the record."""

BYTES_MAX = 60 * 1024

ReleaseId = tuple[int, int]
"""A release's number and its time, which tells it from that of a removed app with the same name."""


class EarlierValue(NamedTuple):
    name: str
    value: str | None  # None if the secret did not exist
    replaced_ms: int
    releases: tuple[ReleaseId, ...]


def with_replaced(
    history: list[EarlierValue], replaced: Mapping[str, str | None], releases: Collection[ReleaseId], now_ms: int
) -> list[EarlierValue]:
    """Add the values that are being replaced, for each of these releases that has no earlier value yet."""
    added = []
    for name, value in replaced.items():
        known = {release for each in history if each.name == name for release in each.releases}
        if users := tuple(sorted(set(releases) - known)):
            added.append(EarlierValue(name, value, now_ms, users))
    return [*history, *added]


def only_for(history: list[EarlierValue], releases: Collection[ReleaseId]) -> list[EarlierValue]:
    """Forget all other releases."""
    kept = [each._replace(releases=tuple(one for one in each.releases if one in releases)) for each in history]
    return [each for each in kept if each.releases]


def after_start(history: list[EarlierValue], release: ReleaseId, started_ms: int) -> list[EarlierValue]:
    """Forget what a release had before it was started again, with the values that had replaced those."""
    kept = []
    for each in history:
        if each.replaced_ms < started_ms:
            kept.append(each._replace(releases=tuple(one for one in each.releases if one != release)))
        else:
            kept.append(each)
    return [each for each in kept if each.releases]


def differences(history: list[EarlierValue], release: ReleaseId, now: Mapping[str, str]) -> dict[str, str | None]:
    """Return the values of a release that differ from the present ones."""
    own = [each for each in history if release in each.releases]
    return {each.name: each.value for each in own if each.value != now.get(each.name)}


def encode_history(history: list[EarlierValue]) -> bytes:
    """Encode the newest values that fit."""
    parts, size = [], 2
    for each in reversed(history):
        part = json.dumps(each, ensure_ascii=False, separators=(",", ":")).encode()
        if size + len(part) + 1 <= BYTES_MAX:
            parts.append(part)
            size += len(part) + 1
    return b"[" + b",".join(reversed(parts)) + b"]"


def decode_history(encoded: bytes) -> list[EarlierValue]:
    return [
        EarlierValue(name, value, replaced_ms, tuple((number, created_ms) for number, created_ms in releases))
        for name, value, replaced_ms, releases in json.loads(encoded)
    ]
