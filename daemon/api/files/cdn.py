"""The API routes for public buckets and CDNs. The code behind them is imported at the first request."""

from __future__ import annotations

from functools import partial

from daemon.api.operations import LazyHandler, Operation
from daemon.documents.cdn import BucketCdn, PublicBucket, PublicBuckets, PurgeResult, WithheldObjects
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

_publishing = partial(LazyHandler, "daemon.api.files.publishing")
_management = partial(LazyHandler, "daemon.api.files.cdn_management")

PUBLIC, CDN = "/v1/public/{bucket}", "/v1/cdn/{bucket}"

OPERATIONS = (
    Operation("GET", "/v1/public", "data", "List public buckets", _publishing("list_public"), PublicBuckets),
    Operation("PUT", PUBLIC, "data", "Make a bucket public", _publishing("publish"), PublicBucket, PUBLISH, adds=True),
    Operation("DELETE", PUBLIC, "data", "Make a bucket private", _publishing("unpublish"), PublicBucket),
    Operation(
        "GET",
        PUBLIC + "/withheld",
        "data",
        "List the objects that a public bucket does not serve",
        _publishing("show_withheld"),
        WithheldObjects,
    ),
    Operation("GET", CDN, "data", "Show a bucket's CDN and its purges", _management("show_cdn"), BucketCdn),
    Operation("PUT", CDN, "admin", "Set a bucket's CDN", _management("set_cdn"), BucketCdn, SET_CDN, adds=True),
    Operation("DELETE", CDN, "admin", "Remove a bucket's CDN", _management("remove_cdn"), BucketCdn),
    Operation(
        "POST", CDN + "/purge", "data", "Purge objects from a bucket's CDN", _management("purge"), PurgeResult, PURGE
    ),
)
