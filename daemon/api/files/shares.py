"""Routes that create and serve share links: signed, expiring URLs that download an object without a token."""

from __future__ import annotations

import re
from urllib.parse import quote

from daemon.api.access.tokens import LIFE_MS_MAX
from daemon.api.body import json_of
from daemon.api.files.objects import contents
from daemon.api.operations import Call, Operation
from daemon.base.clock import when
from daemon.documents.files import Share, StoredObject
from daemon.web.answers import CONTENT, Content
from daemon.web.auth import LINK
from daemon.web.validation import schema
from mesh.errors import RefusedError, UnavailableError, UsageError
from storage.objects.shares import version_subject

LINKS = "/v1/shared/"

SHARE = schema(("bucket", "key", "life_ms"), bucket="string", key="string", life_ms="integer", version="string")
PROOF = schema((), until="integer", proof="string", version="string", download="boolean")

TIMELESS = ("public", "private", "no-cache", "no-store", "no-transform")
"""What of a Cache-Control lets no cache keep anything for longer."""

_AGE = re.compile(r"(max-age|s-maxage)=([0-9]+)")


async def make_share(call: Call) -> Share:
    wanted = await json_of(call, SHARE)
    now_ms = await call.services.leaders_clock.now_ms()
    until_ms = now_ms + wanted["life_ms"]
    if not 0 < wanted["life_ms"] <= LIFE_MS_MAX:
        raise UsageError(
            "invalid link lifetime", why="life_ms must be more than 0 and at most ten years, in milliseconds"
        )
    files = call.services.files
    keys_age_s = await files.indexes.refresh_ledger()  # or a key might prove it that was retired since
    call.note_age(max(keys_age_s, await files.refresh(wanted["bucket"], allow_stale=True)))
    bucket, key, version = wanted["bucket"], wanted["key"], wanted.get("version")
    if version is None:
        query = f"proof={files.share(bucket, key, until_ms)}"
    else:
        query = f"version={quote(version)}&proof={call.services.versions.share(bucket, key, version, until_ms)}"
    path = f"{LINKS}{quote(bucket)}/{_in_path(key)}?until={until_ms}&{query}"
    return {"url": call.auth.origins.for_share_link(call.request) + path, "expires_at": when(until_ms)}


def _in_path(key: str) -> str:
    """Clients resolve `.` and `..` between slashes before they ask, also where the dots are escaped."""
    if key in (".", ".."):
        raise UsageError(
            f"cannot create a link to the key {key!r}",
            why="HTTP clients treat it as a directory",
            hint="use another key",
        )
    return quote(key, safe="" if {".", ".."} & set(key.split("/")) else "/")


async def open_share(call: Call) -> Content:
    """Serve the version that the link names, or else the object's current content."""
    bucket, key, until = call.path("bucket"), call.path("key"), call.query("until", "0")
    until_ms = int(until) if until.isascii() and until.isdigit() and len(until) < 17 else 0
    files, proof = call.services.files, call.query("proof")
    version = call.request.query_params.get("version")
    subject = key if version is None else version_subject(key, version)
    try:
        files.check_share(bucket, subject, until_ms, proof)
    except (RefusedError, UnavailableError):  # the bucket, or its key, may be newer than this node's copies
        await files.indexes.refresh_for_anonymous(bucket)
        files.check_share(bucket, subject, until_ms, proof)
    left_ms = until_ms - await call.services.leaders_clock.now_ms()
    if left_ms <= 0:
        why = f"it was valid until {when(until_ms)}"
        raise RefusedError("this link has expired", why=why, hint="ask for a new link", code="share.expired")
    answer = await contents(call, bucket, key, version, public=True)
    answer.headers["Cache-Control"] = _no_longer_than(left_ms // 1000, answer.headers["Cache-Control"])
    return answer


def _no_longer_than(left_s: int, cache_control: str) -> str:
    """What the object's writer allows caches, within the link's life; without an age they would guess one."""
    told = [each.strip() for each in cache_control.lower().split(",")]
    ages = {"max-age": 0} | {age[1]: min(int(age[2]), left_s) for age in map(_AGE.fullmatch, told) if age}
    kept = [each for each in told if each in TIMELESS]
    return ", ".join([*kept, *(f"{name}={age_s}" for name, age_s in ages.items()), "must-revalidate"])


OPERATIONS = (
    Operation("POST", "/v1/shares", "data", "Create a share link for an object", make_share, Share, SHARE),
    Operation(
        "GET",
        LINKS + "{bucket}/{key:path}",
        LINK,
        "Download an object through a share link",
        open_share,
        StoredObject,
        media_type=CONTENT,
        query=PROOF,
    ),
)
