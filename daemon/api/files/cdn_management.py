"""Sets, shows and removes the CDN in front of a bucket, and purges its cache when a user requests that."""

from __future__ import annotations

import json
from collections.abc import Sequence
from dataclasses import replace
from urllib.parse import urlsplit

import trio

from consensus.ledger.records import Member
from consensus.proposals.refusal_texts import plain
from daemon.api.body import json_of
from daemon.api.files.cdn import PURGE, SET_CDN
from daemon.api.operations import Call
from daemon.api.services import Services
from daemon.cluster.leader_wait import change_deadline
from daemon.cluster.member_status import observed
from daemon.config.api_urls import s3_origin
from daemon.documents.cdn import BucketCdn, PurgeCounts, PurgeResult
from daemon.files.cdn.messages import COUNTS, Counts
from daemon.files.cdn.purger import Lane
from daemon.files.cdn.settings import CdnSettings, Settings, check_cdn, plain_host
from mesh.errors import ConflictError, FreecloudError, MissingError, UsageError
from storage.index.index_rules import key_problem

GATHER_S = 5.0
NODES_AT_ONCE = 32

TEST_PATH = "freecloud-purge-test"
TEST_S = 15.0

PURGE_WAIT_S = 20.0
"""A requested purge continues in the background after this long."""

CORS_WARNING = (
    "Cloudflare caches cross-origin responses separately, and a purge by URL misses them; "
    "run `freecloud storage purge {}` after changing such objects"
)


async def show_cdn(call: Call) -> BucketCdn:
    return await _describe(call.services, await call.services.cdn.directory().read(call.path("bucket")))


async def set_cdn(call: Call) -> BucketCdn:
    """Replace a bucket's CDN, and test it. A failed test is a warning, because the CDN may be configured later."""
    wanted = await json_of(call, SET_CDN)
    services, directory = call.services, call.services.cdn.directory()
    cloudflare = (wanted.get(f"cloudflare_{name}") or "" for name in ("zone", "token", "api"))
    cdn = check_cdn(wanted["urls"], wanted.get("addresses") or (), *cloudflare)
    endpoint = s3_origin(services.config, services.addresses, call.headers.get("host", ""))

    def change(old: Settings) -> Settings:
        new = replace(old, cdn=cdn)
        for host in new.hosts():
            if host == plain_host(urlsplit(endpoint).netloc):
                why, hint = "S3 clients use this address", f"add the bucket's name as the path: /{old.bucket}"
                raise UsageError(f"cannot serve the bucket at the root of {host}", why=why, hint=hint)
            if (other := directory.bucket_at(host)) not in ("", old.bucket):
                raise ConflictError(f"{host} already serves the bucket {other}", code="cdn.host-taken")
        return new

    settings = await directory.change(call.path("bucket"), change, deadline=change_deadline(services))
    failures = await _test(services, cdn)
    for lane in services.cdn.purger().lanes(settings):
        lane.queue.retry_now()
        lane.notify()
    document = await _describe(services, settings)
    document["warnings"] += failures
    return document


async def _test(services: Services, cdn: CdnSettings) -> list[str]:
    errors = dict.fromkeys(cdn.urls, f"there was no result within {TEST_S:.0f} s")

    async def test(url: str) -> None:
        errors[url] = (await services.cdn.purger().attempt(url, cdn.cloudflare, [TEST_PATH])).error

    with trio.move_on_after(TEST_S):
        async with trio.open_nursery() as nursery:
            for url in cdn.urls:
                nursery.start_soon(test, url)
    return [f"a test purge at {url} failed: {error}" for url, error in errors.items() if error]


async def remove_cdn(call: Call) -> BucketCdn:
    directory, deadline = call.services.cdn.directory(), change_deadline(call.services)
    settings = await directory.change(call.path("bucket"), lambda old: replace(old, cdn=None), deadline=deadline)
    return await _describe(call.services, settings)


async def purge(call: Call) -> PurgeResult:
    """Purge the given keys or the whole bucket, and wait for the end, the first error or `PURGE_WAIT_S`."""
    keys: Sequence[str] | None = (await json_of(call, PURGE)).get("keys")
    if keys is not None and not keys:
        raise UsageError("no keys were given", hint="omit the field to purge the whole bucket")
    for key in keys or ():
        if why := key_problem(key):
            raise UsageError("invalid object key", why=plain(why))
    settings = await call.services.cdn.directory().read(call.path("bucket"))
    if settings.cdn is None:
        hint = f"add one with `freecloud storage cdn {settings.bucket} --url URL`"
        raise MissingError(f"the bucket {settings.bucket} has no CDN", hint=hint, code="cdn.missing")
    purger = call.services.cdn.purger()
    lanes = purger.lanes(settings)
    before, errors = _totals(lanes), [lane.queue.errors for lane in lanes]
    if keys is None:
        purger.purge_all(settings)
    else:
        purger.purge(settings, keys)
    for lane in lanes:
        lane.queue.retry_now()
        lane.notify()
    asked_at = trio.current_time()
    with trio.move_on_after(PURGE_WAIT_S) as waiting:
        for lane, seen in zip(lanes, errors, strict=True):
            await _wait_for_purges(lane, asked_at, seen)
    purged, failed, dropped = (now - then for now, then in zip(_totals(lanes), before, strict=True))
    failures = (lane.queue.last_error for lane, seen in zip(lanes, errors, strict=True) if lane.queue.errors > seen)
    error = next(failures, "the purge queue is full" if dropped else None)
    return {
        "bucket": settings.bucket,
        "purged": purged,
        "failed": failed,
        "dropped": dropped,
        "pending": sum(lane.queue.pending for lane in lanes),
        "done": error is None and not waiting.cancelled_caught,
        "error": error,
    }


async def _wait_for_purges(lane: Lane, asked_at: float, errors: int) -> None:
    while lane.listing is not None and lane.queue.errors == errors:
        await lane.wait()
    while lane.queue.has_changes_until(max(asked_at, lane.listed_at)) and lane.queue.errors == errors:
        await lane.wait()


def _totals(lanes: Sequence[Lane]) -> tuple[int, int, int]:
    queues = [lane.queue for lane in lanes]
    return sum(q.purged for q in queues), sum(q.failed for q in queues), sum(q.dropped for q in queues)


async def _describe(services: Services, settings: Settings) -> BucketCdn:
    cdn = settings.cdn
    counts, silent = await _gather(services, settings.bucket_id) if cdn else ([], {})
    latest = max(counts, key=lambda each: each["last_error_at"] or "", default=None)
    warnings = []
    if cdn and not settings.is_public:
        warnings.append(
            f"the bucket is private; run `freecloud storage public {settings.bucket}` to let the CDN read it"
        )
    if cdn and cdn.cloudflare and settings.cors:
        warnings.append(CORS_WARNING.format(settings.bucket))
    return {
        "bucket": settings.bucket,
        "urls": list(cdn.urls) if cdn else [],
        "method": "none" if cdn is None else "cloudflare" if cdn.cloudflare else "purge",
        "cloudflare_zone": cdn.cloudflare.zone if cdn and cdn.cloudflare else None,
        "addresses": list(cdn.addresses) if cdn else [],
        "cache_s": settings.access().cache_s,
        "purged": sum(each["purged"] for each in counts),
        "pending": sum(each["pending"] for each in counts),
        "retried": sum(each["retried"] for each in counts),
        "failed": sum(each["failed"] for each in counts),
        "dropped": sum(each["dropped"] for each in counts),
        "failing": any(each["failing"] for each in counts),
        "last_error": latest["last_error"] if latest else None,
        "counts": counts,
        "silent_nodes": silent,
        "warnings": warnings,
    }


async def _gather(services: Services, bucket_id: str) -> tuple[list[PurgeCounts], dict[str, str]]:
    """Return the counts of all trusted nodes, and by name the reason why each other one sent none."""
    counts: list[PurgeCounts] = []
    silent: dict[str, str] = {}
    limiter, deadline = trio.CapacityLimiter(NODES_AT_ONCE), trio.current_time() + GATHER_S

    async def ask(member: Member) -> None:
        async with limiter:
            try:
                answer = await services.peers.call(member.node_id, COUNTS, Counts(bucket_id), deadline=deadline)
            except FreecloudError as error:
                silent[member.name] = error.what
            else:
                counts.extend(json.loads(answer.document))

    async with trio.open_nursery() as nursery:
        for member in services.ledger.state.active_members().values():
            state = observed(services, member.node_id).state
            if not member.trusted or (member.is_part_time and state != "alive"):
                continue
            if state in ("alive", "suspect"):
                nursery.start_soon(ask, member)
            else:
                silent[member.name] = f"the node is {state}"
    return sorted(counts, key=lambda each: (each["url"], each["node"])), dict(sorted(silent.items()))
