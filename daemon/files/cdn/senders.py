"""The requests that purge a CDN: the PURGE method, and Cloudflare's API. They block, and run in the purge process.

Source: https://developers.cloudflare.com/api/cache/methods/purge/
"""

from __future__ import annotations

import json
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from urllib.parse import quote

from daemon.files.cdn.purge_queue import EVERYTHING
from daemon.monitoring.export.sinks.base import Delivery, Target
from daemon.monitoring.export.sinks.http import Poster, Reply

AT_ONCE = 6

START_WITHIN_S = 10.0
"""An attempt starts no further path after this long, so that it ends before the daemon gives up on it."""

NOT_CACHED = (404, 412)
"""nginx and Squid answer with these when there is nothing to purge."""

LEFT_BY_BROWSERS = "/!$&'()*+,:;=@[]"
"""Browsers send these characters of a path as they are, while most programs that build URLs escape them."""

NO_PURGE_HINT = "configure it to accept PURGE from every node"


def urls_of(base: str, path: str) -> list[str]:
    """List the usual spellings of a path's URL, which a cache stores separately."""
    if {".", ".."} & set(path.split("/")):
        return []  # HTTP clients resolve these segments, so no such URL is requested or can be purged
    return list(dict.fromkeys(f"{base}/{quote(path, safe=safe)}" for safe in ("/", LEFT_BY_BROWSERS)))


def purge_by_method(base: str, paths: Sequence[str]) -> Delivery:
    deadline = time.monotonic() + START_WITHIN_S

    def purge(path: str) -> Delivery:
        if time.monotonic() > deadline:
            return Delivery(retry=(0,))
        with closing(Poster(Target(base))) as poster:
            for url in urls_of(base, path):
                reply = poster.request("PURGE", url, b"", {})
                if not 200 <= reply.status < 300 and reply.status not in NOT_CACHED:
                    return _failure(poster, reply, 1, NO_PURGE_HINT if reply.status in (403, 405, 501) else None)
        return Delivery()

    with ThreadPoolExecutor(AT_ONCE) as pool:
        results = list(pool.map(purge, paths))
    return Delivery(
        rejected=sum(each.rejected for each in results),
        retry=tuple(position for position, each in enumerate(results) if each.retry),
        retry_after_s=max(each.retry_after_s for each in results),
        error=next((each.error for each in results if each.error), ""),
    )


def purge_at_cloudflare(base: str, paths: Sequence[str], *, zone: str, token: str, api: str) -> Delivery:
    place = base.partition("://")[2]
    if list(paths) == [EVERYTHING]:
        body = {"prefixes": [f"{place}/"]} if "/" in place else {"hosts": [place]}
    elif files := [url for path in paths for url in urls_of(base, path)]:
        body = {"files": files}
    else:
        return Delivery()
    target = Target(f"{api}/zones/{zone}/purge_cache", token)
    with closing(Poster(target, authorization=f"Bearer {token}")) as poster:
        reply = poster.post(json.dumps(body).encode(), {"content-type": "application/json"})
    document = reply.json()
    if reply.is_success and isinstance(document, dict) and document.get("success") is True:
        return Delivery()
    return _failure(poster, reply, len(paths), _cloudflare_message(document))


def _failure(poster: Poster, reply: Reply, count: int, message: str | None) -> Delivery:
    error = poster.describe(reply, message)
    if reply.status in (400, 413, 414, 422):  # the same request would be refused again
        return Delivery(rejected=count, error=error)
    return Delivery(retry=tuple(range(count)), retry_after_s=reply.retry_after_s, error=error)


def _cloudflare_message(document: object) -> str | None:
    errors = document.get("errors") if isinstance(document, dict) else None
    if not isinstance(errors, list):
        return None
    return "; ".join(str(each.get("message", "")) for each in errors if isinstance(each, dict)) or None
