"""The API routes for public buckets and CDNs. The code behind them is imported at the first request."""

from __future__ import annotations

from daemon.api.body import json_of
from daemon.api.operations import Call, Operation
from daemon.documents.cdn import BucketCdn, PublicBucket, PublicBuckets, PurgeResult
from daemon.web.validation import schema

PUBLISH = schema((), website="boolean", cache_s="integer")
SET_CDN = schema(
    ("urls",),
    urls="string[]",
    addresses="string[]",
    cloudflare_zone="string",
    cloudflare_token="string",
    cloudflare_api="string",
)
PURGE = schema((), keys="string[]")


async def list_public(call: Call) -> PublicBuckets:
    from daemon.api.files import publishing

    return await publishing.list_public(call)


async def publish(call: Call) -> PublicBucket:
    from daemon.api.files import publishing

    return await publishing.publish(call, await json_of(call, PUBLISH))


async def unpublish(call: Call) -> PublicBucket:
    from daemon.api.files import publishing

    return await publishing.unpublish(call)


async def show_cdn(call: Call) -> BucketCdn:
    from daemon.api.files import cdn_management

    return await cdn_management.show_cdn(call)


async def set_cdn(call: Call) -> BucketCdn:
    from daemon.api.files import cdn_management

    return await cdn_management.set_cdn(call, await json_of(call, SET_CDN))


async def remove_cdn(call: Call) -> BucketCdn:
    from daemon.api.files import cdn_management

    return await cdn_management.remove_cdn(call)


async def purge(call: Call) -> PurgeResult:
    from daemon.api.files import cdn_management

    return await cdn_management.purge(call, (await json_of(call, PURGE)).get("keys"))


PUBLIC, CDN = "/v1/public/{bucket}", "/v1/cdn/{bucket}"

OPERATIONS = (
    Operation("GET", "/v1/public", "data", "List public buckets", list_public, PublicBuckets),
    Operation("PUT", PUBLIC, "data", "Make a bucket public", publish, PublicBucket, PUBLISH, adds=True),
    Operation("DELETE", PUBLIC, "data", "Make a bucket private", unpublish, PublicBucket),
    Operation("GET", CDN, "data", "Show a bucket's CDN and its purges", show_cdn, BucketCdn),
    Operation("PUT", CDN, "admin", "Set a bucket's CDN", set_cdn, BucketCdn, SET_CDN, adds=True),
    Operation("DELETE", CDN, "admin", "Remove a bucket's CDN", remove_cdn, BucketCdn),
    Operation("POST", CDN + "/purge", "data", "Purge objects from a bucket's CDN", purge, PurgeResult, PURGE),
)
