"""The handlers that create, list, end and serve share links.

Besides the stored links there are two signed kinds. A ticket lets a browser download a file: it needs no quorum, lasts
minutes, and ends when its caller's token is revoked. An unlisted link dates from before the mesh stored links.
"""

from __future__ import annotations

import re
import secrets
from urllib.parse import quote, urlencode

from consensus.ledger.ledger_entries import EndUnlistedLinks
from daemon.api.body import json_of
from daemon.api.files.objects import contents
from daemon.api.files.shares import LINKS, SHARE
from daemon.api.operations import Call
from daemon.api.services import Services
from daemon.base.clock import when
from daemon.cluster.leader_wait import change_deadline
from daemon.documents.files import ListedShare, Share, ShareEnded, SharePage
from daemon.files.share_links import unlisted_before_ms
from daemon.web.answers import Content
from daemon.web.auth import LIFE_MS_MAX
from mesh.errors import MissingError, RefusedError, UnavailableError, UsageError
from mesh.levels import GATE
from storage.index.index_entries import EndShare, ShareLink, StoredObject
from storage.index.index_rules import is_system_bucket, old_copy_number
from storage.objects.shares import STORED_LEVEL, ShareLinks, hash_of

UNLISTED = "unlisted"
"""Stands for all unlisted links in place of an id."""

TICKET_MS_MAX = 5 * 60_000
PAGE_MAX = 1000

TIMELESS = ("public", "private", "no-cache", "no-store", "no-transform")
"""The directives of Cache-Control that let no cache keep a response for longer."""

_AGE = re.compile(r"(max-age|s-maxage)=([0-9]+)")


async def make_share(call: Call) -> Share:
    wanted, services = await json_of(call, SHARE), call.services
    if not 0 < wanted["life_ms"] <= (TICKET_MS_MAX if wanted.get("ticket") else LIFE_MS_MAX):
        why = "life_ms must be more than 0 and at most ten years, or five minutes for a ticket, in milliseconds"
        raise UsageError("invalid link lifetime", why=why)
    bucket, key, version = wanted["bucket"], wanted["key"], wanted.get("version")
    path, now_ms = f"{LINKS}{quote(bucket)}/{_in_path(key)}", await services.leaders_clock.now_ms()
    keys_age_s = await services.files.indexes.refresh_ledger()  # the bucket's key may have been rotated
    call.note_age(max(keys_age_s, await services.files.refresh(bucket, allow_stale=True)))
    stored, links = _find(services, bucket, key, version), ShareLinks(services.files)
    until_ms, link_id = now_ms + wanted["life_ms"], None
    ticket = f"{call.principal.token_id}.{stored.modified_ms}" if wanted.get("ticket") else None
    if ticket or not GATE.allows(STORED_LEVEL):
        proof = links.sign(bucket, _subject(key, version, ticket), until_ms)
    else:
        proof, facts = secrets.token_hex(32), services.files.bucket(bucket)
        target = key, version or "", stored.modified_ms if version else 0
        link = ShareLink(hash_of(proof), *target, links.generation(facts), now_ms, until_ms)
        await links.add(facts, link, call.principal.maker, deadline=change_deadline(services))
        await _check_caller_remains(call)
        link_id = link.link_id
    query = {"until": until_ms, "version": version, "ticket": ticket, "proof": proof}
    path += "?" + urlencode({name: value for name, value in query.items() if value is not None})
    return {"url": call.auth.origins.for_share_link(call.request) + path, "expires_at": when(until_ms), "id": link_id}


async def _check_caller_remains(call: Call) -> None:
    """Withhold a new link from a caller whose removal came too early to end it. Nobody else has its secret."""
    if call.principal.token_id:
        await call.services.ledger.read_barrier(deadline=change_deadline(call.services))
        await call.auth.check_still(call.principal)


def _find(services: Services, bucket: str, key: str, version: str | None) -> StoredObject:
    if version is not None and old_copy_number(version) is not None:
        raise UsageError("an old copy cannot be shared", hint="restore it first", code="share.old-copy")
    return services.files.find(bucket, key) if version is None else services.versions.find(bucket, key, version)


def _subject(key: str, version: str | None, ticket: str | None) -> str:
    """Return what a signed link signs. Neither a key nor a version id contains a NUL."""
    if ticket is not None:
        return f"{key}\0{version or ''}\0{ticket}"
    return key if version is None else f"{key}\0{version}"


def _in_path(key: str) -> str:
    """Escape a key. Clients resolve `.` and `..` between slashes, even if the dots are escaped."""
    if key in (".", ".."):
        raise UsageError(
            f"cannot create a link to the key {key!r}",
            why="HTTP clients treat it as a directory",
            hint="use another key",
        )
    return quote(key, safe="" if {".", ".."} & set(key.split("/")) else "/")


async def list_shares(call: Call) -> SharePage:
    services, files = call.services, call.services.files
    if only := call.query("bucket"):
        call.note_age(max(await files.indexes.refresh_ledger(), await files.refresh(only, allow_stale=True)))
        names = [files.bucket(only).name]
    else:
        call.note_age(max((await files.indexes.refresh_all()).values(), default=0.0))
        names = [each.name for each in files.buckets() if not is_system_bucket(each.name)]
    first, _, after = call.query("after").partition("/")
    now_ms, before_ms = await services.leaders_clock.now_ms(), unlisted_before_ms(services.ledger.state)
    page: SharePage = {"shares": [], "after": "", "unlisted_before": when(before_ms) if before_ms else None}
    for name in (name for name in names if name >= first):
        async for link, maker in ShareLinks(files).each(name, now_ms, after if name == first else ""):
            if len(page["shares"]) == PAGE_MAX:
                page["after"] = "{bucket}/{id}".format_map(page["shares"][-1])
                return page
            page["shares"].append(_document(name, link, maker))
    return page


def _document(bucket: str, link: ShareLink, maker: str) -> ListedShare:
    return {
        "id": link.link_id,
        "bucket": bucket,
        "key": link.key,
        "version": link.version or None,
        "created_by": maker,
        "created_at": when(link.created_ms),
        "expires_at": when(link.until_ms),
    }


async def end_share(call: Call) -> ShareEnded:
    services, files, link_id = call.services, call.services.files, call.path("id")
    if link_id == UNLISTED:
        await end_unlisted(services)
        return {"id": link_id}
    await files.indexes.refresh_all()
    for bucket in files.buckets():
        with files.indexes.of(bucket.name) as index:
            found = index.shares.find(bucket, link_id)
        if found is not None:
            await files.change(bucket.name, EndShare(bucket.name, link_id), change_deadline(services))
            return {"id": link_id}
    # The id is not repeated, because a user may have pasted the link's secret.
    raise MissingError("no share link has this id", hint="see `freecloud storage shares`", code="share.missing")


async def end_unlisted(services: Services) -> None:
    deadline = change_deadline(services)
    committed = await services.ledger.propose(EndUnlistedLinks(), deadline=deadline)
    await services.ledger.wait_index(committed.index, deadline=deadline)


async def open_share(call: Call) -> Content:
    """Serve the version that the link names, or else the object's current content."""
    bucket, key, until = call.path("bucket"), call.path("key"), call.query("until", "0")
    until_ms = int(until) if until.isascii() and until.isdigit() and len(until) < 17 else 0
    files, version = call.services.files, call.request.query_params.get("version")
    now_ms = await call.services.leaders_clock.now_ms()
    try:
        _check_link(call, until_ms, now_ms)
    except RefusedError, UnavailableError:  # the link, its bucket or its key may be newer than this node's copies
        await files.indexes.refresh_for_anonymous(bucket)
        _check_link(call, until_ms, now_ms)
    if "ticket" not in call.request.query_params:
        if await files.indexes.refresh_ledger():
            files.indexes.check_revocations()
        if await files.refresh(bucket, allow_stale=True):
            files.indexes.check_revocations(bucket)
    answer = await contents(call, bucket, key, version, public=True)
    _check_link(call, until_ms, now_ms)  # against the same copy of the index as the content
    answer.headers["Cache-Control"] = _no_longer_than((until_ms - now_ms) // 1000, answer.headers["Cache-Control"])
    return answer


def _check_link(call: Call, until_ms: int, now_ms: int) -> None:
    """Raise RefusedError unless the request's link works. A missing bucket gets the same error as a forged link."""
    bucket, key, proof = call.path("bucket"), call.path("key"), call.query("proof")
    version, ticket = call.request.query_params.get("version"), call.request.query_params.get("ticket")
    links = ShareLinks(call.services.files)
    if link := links.find(bucket, proof):
        works = (link.key, link.version or None, link.until_ms, None) == (key, version, until_ms, ticket)
    else:
        is_signed = links.is_signed(bucket, _subject(key, version, ticket), until_ms, proof)
        works = is_signed and _signed_link_works(call, _find(call.services, bucket, key, version), ticket)
    if not works:
        why = "it was altered, has expired or was ended, or its file was removed"
        raise RefusedError("invalid share link", why=why, hint="ask for a new link", code="share.altered")
    if until_ms <= now_ms:
        why = f"it was valid until {when(until_ms)}"
        raise RefusedError("this link has expired", why=why, hint="ask for a new link", code="share.expired")


def _signed_link_works(call: Call, stored: StoredObject, ticket: str | None) -> bool:
    """Keep a signed link from serving a later file of the same name."""
    if ticket is None:
        return not GATE.allows(STORED_LEVEL) or stored.modified_ms <= unlisted_before_ms(call.services.ledger.state)
    token_id, _, modified_ms = ticket.rpartition(".")
    has_caller = not token_id or token_id in call.auth.records()
    return has_caller and modified_ms == str(stored.modified_ms)


def _no_longer_than(left_s: int, cache_control: str) -> str:
    """Limit an object's Cache-Control to the link's life. Without an age, caches would guess one."""
    told = [each.strip() for each in cache_control.lower().split(",")]
    ages = {"max-age": 0} | {age[1]: min(int(age[2]), left_s) for age in map(_AGE.fullmatch, told) if age}
    kept = [each for each in told if each in TIMELESS]
    return ", ".join([*kept, *(f"{name}={age_s}" for name, age_s in ages.items()), "must-revalidate"])
