"""Public buckets, and the CDNs in front of them."""

from __future__ import annotations

from typing import TypedDict


class PublicBucket(TypedDict):
    """A bucket's settings for anonymous readers."""

    name: str  # Bucket name
    public: bool  # Whether anyone may read its objects
    website: bool  # Whether it is also served as a website
    cache_s: int  # Seconds that a CDN may keep an object without Cache-Control
    url: str | None  # On this node's S3 port, to be followed by a key; null unless public
    website_urls: list[str]  # The website's origins on this node
    cdn_urls: list[str]  # The URLs at which a CDN serves it
    cors_rules: int  # Number of CORS rules
    warnings: list[str]  # Reasons why a URL may not work


class WithheldObjects(TypedDict):
    """The objects of a bucket that readers without a key never get, because they may hold secrets."""

    keys: list[str]  # In key order
    is_complete: bool  # False if the bucket is too large to examine all objects; the rest is filtered all the same


class PublicBuckets(TypedDict):
    """All public buckets."""

    buckets: list[PublicBucket]  # By name


class PurgeCounts(TypedDict):
    """Counts of the cache purges that one node has requested at one CDN URL since it started."""

    node: str  # Node name
    url: str  # The CDN's URL
    purged: int  # Paths that the CDN purged
    pending: int  # Paths that are waiting or in flight
    retried: int  # Purges that failed and were queued again
    failed: int  # Paths that the CDN rejected, or that kept failing for an hour
    dropped: int  # Paths that did not fit into the queue
    failing: bool  # Whether the last attempt had an error
    last_error: str | None  # Null without an error
    last_error_at: str | None  # Time of that error


class BucketCdn(TypedDict):
    """A bucket's CDN settings, with counts of cache purges summed over the nodes."""

    bucket: str  # Bucket name
    urls: list[str]  # The URLs at which the CDN serves the bucket; empty without a CDN
    method: str  # purge, cloudflare or none
    cloudflare_zone: str | None  # Null unless the method is cloudflare
    addresses: list[str]  # Networks that are exempt from the limits per address
    cache_s: int  # Seconds that the CDN may keep an object without Cache-Control
    purged: int  # Paths that the CDN purged
    pending: int  # Paths that are waiting or in flight
    retried: int  # Purges that failed and were queued again
    failed: int  # Paths that were given up
    dropped: int  # Paths that did not fit into a queue
    failing: bool  # Whether any node's last attempt had an error
    last_error: str | None  # The latest on any node; null without an error
    counts: list[PurgeCounts]  # For each node and URL
    silent_nodes: dict[str, str]  # Nodes that sent no counts, with the reason
    warnings: list[str]  # Problems with the settings, such as a failed test purge


class PurgeResult(TypedDict):
    """The outcome of a request to purge a bucket's objects from its CDN's cache."""

    bucket: str  # Bucket name
    purged: int  # Paths that this node purged meanwhile
    failed: int  # Paths that were given up
    dropped: int  # Paths that did not fit into the queue
    pending: int  # Paths that remain queued and are purged in the background
    done: bool  # Whether everything requested was purged
    error: str | None  # Null without an error
