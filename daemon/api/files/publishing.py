"""Making buckets public and private, and the URLs at which this node serves them."""

from __future__ import annotations

import ipaddress
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace
from typing import Any
from urllib.parse import urlsplit

from daemon.api.body import json_of
from daemon.api.files.cdn import PUBLISH
from daemon.api.operations import Call
from daemon.api.services import Services
from daemon.cluster.leader_wait import change_deadline
from daemon.config.api_settings import split_name
from daemon.config.api_urls import s3_origin
from daemon.config.config import is_loopback, is_unspecified, split_address
from daemon.documents.cdn import PublicBucket, PublicBuckets, WithheldObjects
from daemon.files.cdn.settings import Settings, check_cache
from mesh.errors import MissingError, UnavailableError
from storage.objects.withheld import list_withheld
from storage.s3.public_settings import INDEX_PAGE


async def list_public(call: Call) -> PublicBuckets:
    files, directory = call.services.files, call.services.cdn.directory()
    call.note_age(await files.indexes.refresh_ledger())
    found = []
    for name in directory.bucket_names():
        try:
            settings = directory.settings(name)
        except MissingError:  # it was removed a moment ago
            continue
        except UnavailableError:  # an owner who looks for exposed buckets must see this one too
            settings = directory.named(name)[-1]
        if settings.is_public:
            found.append(describe(call, settings))
    return {"buckets": found}


async def publish(call: Call) -> PublicBucket:
    """Make a bucket public. A setting that is not given stays as it is."""
    wanted = await json_of(call, PUBLISH)
    changes: dict[str, Any] = {"is_public": True}
    if wanted.get("website") is not None:
        changes["is_website"] = wanted["website"]
    if wanted.get("cache_s") is not None:
        changes["cache_s"] = check_cache(wanted["cache_s"])
    return await _change(call, changes)


async def show_withheld(call: Call) -> WithheldObjects:
    files, bucket = call.services.files, call.path("bucket")
    call.note_age(await files.refresh(bucket, allow_stale=True))
    keys, is_complete = await list_withheld(files, bucket)
    return {"keys": keys, "is_complete": is_complete}


async def unpublish(call: Call) -> PublicBucket:
    return await _change(call, {"is_public": False, "is_website": False, "cache_s": None})


async def _change(call: Call, changes: Mapping[str, Any]) -> PublicBucket:
    directory, deadline = call.services.cdn.directory(), change_deadline(call.services)
    settings = await directory.change(call.path("bucket"), lambda old: replace(old, **changes), deadline=deadline)
    return describe(call, settings)


def describe(call: Call, settings: Settings) -> PublicBucket:
    services = call.services
    origin = s3_origin(services.config, services.addresses, call.headers.get("host", ""))
    sites = website_urls(services, settings.bucket) if settings.is_website else []
    return {
        "name": settings.bucket,
        "public": settings.is_public,
        "website": settings.is_website,
        "cache_s": settings.access().cache_s,
        "url": f"{origin}/{settings.bucket}/" if settings.is_public else None,
        "website_urls": sites,
        "cdn_urls": list(settings.cdn.urls) if settings.cdn else [],
        "cors_rules": len(settings.cors),
        "warnings": _website_warnings(services, settings, sites) if settings.is_website else [],
    }


def website_urls(services: Services, bucket: str) -> list[str]:
    """List a website's origins on this node, best first."""
    config, address = services.config, services.addresses["s3"]
    bound, port = split_address(address)
    urls = []
    if (proxy := urlsplit(config.api.s3_url)).hostname and _is_name(proxy.hostname):
        urls.append(f"{proxy.scheme}://{bucket}.{proxy.netloc}/")
    if not is_loopback(address):
        hosts = [host for host, _ in map(split_name, config.api.names) if _is_name(host) and host != "localhost"]
        urls += [f"https://{bucket}.{host}{'' if port == 443 else f':{port}'}/" for host in hosts]
    if is_unspecified(address) or bound in ("127.0.0.1", "::1", "localhost"):
        urls.append(f"http://{bucket}.localhost:{port}/")
    return list(dict.fromkeys(urls))


def _is_name(host: str) -> bool:
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return True
    return False


def _website_warnings(services: Services, settings: Settings, urls: list[str]) -> list[str]:
    found = []
    with suppress(MissingError, UnavailableError):  # only a hint is lost
        if services.files.known(services.files.bucket(settings.bucket), INDEX_PAGE) is None:
            upload = f"freecloud storage sync DIR --bucket {settings.bucket} --prefix /"
            found.append(f"the bucket has no {INDEX_PAGE} at its top; upload a site with `{upload}`")
    address, certificate = services.addresses["s3"], services.api_tls.certificate
    if is_loopback(address):
        return found
    named = [parts for parts in map(urlsplit, urls) if parts.scheme == "https"]
    if not named and not settings.hosts():
        found.append("other machines need a host name for the website; set this node's `names`, or add a CDN")
    for parts in named:
        host = parts.hostname or ""
        if certificate and (parts.port or 443) == split_address(address)[1] and not certificate.covers(host):
            found.append(f"the certificate is not valid for {host}; set tls_cert to one for *.{host.partition('.')[2]}")
    return found
