"""`freecloud storage cdn` and `freecloud storage purge`: the CDN in front of a public bucket."""

from __future__ import annotations

import argparse
import os
import sys
from typing import TYPE_CHECKING, Any

from cli import output
from cli.options import about, client_of, verb
from cli.storage.public import cache_text
from daemon.client import segment
from mesh.errors import FailedError, UsageError
from mesh.text_files import text_of

if TYPE_CHECKING:
    from daemon.documents.cdn import BucketCdn, PurgeResult

EXAMPLE = "freecloud storage cdn site --url https://www.example.com"
TOKEN_VARIABLE = "CLOUDFLARE_API_TOKEN"
TOKEN_BYTES_MAX = 4096

COUNTS = ("purged", "pending", "retried", "failed", "dropped")


def configure(place: Any) -> None:
    cdn = verb(place, "cdn", "show or set the CDN that is purged when objects change", run_cdn, EXAMPLE)
    about(cdn, "bucket", "bucket", metavar="BUCKET", help="bucket name")
    cdn.add_argument(
        "--url", action="append", help="URL of the bucket at the CDN (repeatable); replaces all its CDN settings"
    )
    cdn.add_argument(
        "--address",
        action="append",
        metavar="CIDR",
        help="exempt the CDN's network from per-address limits (repeatable)",
    )
    cdn.add_argument(
        "--cloudflare", metavar="ZONE_ID", help=f"purge through Cloudflare, with a token from {TOKEN_VARIABLE} or stdin"
    )
    cdn.add_argument("--cloudflare-api", metavar="URL", help="base URL of Cloudflare's API, if it is not the usual one")
    cdn.add_argument("--off", action="store_true", help="stop purging, and forget the CDN")
    purge = verb(place, "purge", "remove objects from the CDN's cache", run_purge, "freecloud storage purge site a.css")
    about(purge, "bucket", "bucket", metavar="BUCKET", help="bucket name")
    about(purge, "keys", "object", nargs="*", metavar="KEY", help="object to purge (default: all)")


def run_cdn(options: argparse.Namespace) -> int:
    has_details = any(each is not None for each in (options.address, options.cloudflare, options.cloudflare_api))
    if options.off and (options.url or has_details):
        raise UsageError("--off cannot be used with --url, --address or --cloudflare")
    if has_details and not options.url:
        raise UsageError("--url is missing", why="the flags replace all of a bucket's CDN settings", hint=EXAMPLE)
    if options.cloudflare_api is not None and options.cloudflare is None:
        raise UsageError("--cloudflare-api needs --cloudflare ZONE_ID")
    client, path = client_of(options), f"/v1/cdn/{segment(options.bucket)}"
    cdn: BucketCdn
    if options.url:
        cdn = client.call("PUT", path, body=_settings_of(options))
    else:
        cdn = client.delete(path) if options.off else client.get(path)
    if options.json:
        output.result(cdn)
    elif cdn["urls"]:
        _show(cdn)
    else:
        output.note(f"bucket {cdn['bucket']} has no CDN" + ("" if options.off else "; add one with --url"))
    return 0


def _settings_of(options: argparse.Namespace) -> dict[str, Any]:
    addresses = [each for text in options.address or () for each in text.replace(",", " ").split()]
    settings: dict[str, Any] = {"urls": options.url, "addresses": addresses}
    if options.cloudflare is not None:
        settings["cloudflare_zone"], settings["cloudflare_api"] = options.cloudflare, options.cloudflare_api
        settings["cloudflare_token"] = _read_token()
    return settings


def _read_token() -> str:
    if os.environ.get(TOKEN_VARIABLE):
        text = os.environ[TOKEN_VARIABLE]
    elif sys.stdin is None:
        text = ""
    elif sys.stdin.isatty():
        from cli.providers.prompts import ask_secret

        text = ask_secret("Cloudflare API token (hidden):")
    else:
        text = text_of(sys.stdin.buffer.read(TOKEN_BYTES_MAX), "stdin")
    if not (token := text.strip().removeprefix(f"{TOKEN_VARIABLE}=").strip("\"'\u201c\u201d\u2018\u2019")):
        raise UsageError(
            "the Cloudflare API token is missing", hint=f"set {TOKEN_VARIABLE}, or pipe the token to stdin"
        )
    return token


def _show(cdn: BucketCdn) -> None:
    counts: dict[str, Any] = dict(cdn)
    shown = {
        "objects": " ".join(f"{url}/KEY" for url in cdn["urls"]),
        "purge by": f"Cloudflare zone {cdn['cloudflare_zone']}" if cdn["cloudflare_zone"] else "PURGE requests",
        "cache": cache_text(cdn["cache_s"]),
        "addresses": " ".join(cdn["addresses"]),
        "purges": ", ".join(f"{counts[name]} {name}" for name in COUNTS),
    }
    output.fields({name: value for name, value in shown.items() if value})
    for each in cdn["counts"]:
        if each["failing"]:
            output.warn(f"purges from {each['node']} are failing: {each['last_error']}")
        elif each["last_error"]:
            output.note(f"last error on {each['node']}, at {each['last_error_at']}: {each['last_error']}")
    if cdn["failed"] or cdn["dropped"]:
        output.warn(f"some purges were lost; `freecloud storage purge {cdn['bucket']}` purges every object again")
    for node, why in cdn["silent_nodes"].items():
        output.warn(f"the counts of {node} are missing: {why}")
    for warning in cdn["warnings"]:
        output.warn(warning)


def run_purge(options: argparse.Namespace) -> int:
    path = f"/v1/cdn/{segment(options.bucket)}/purge"
    result: PurgeResult = client_of(options).post(path, {"keys": options.keys or None})
    if options.json:
        output.result(result)
        return 0 if result["error"] is None else 1
    see = f"see `freecloud storage cdn {result['bucket']}`"
    if result["error"] is not None:
        hint = f"the node keeps trying; {see}" if result["pending"] else see
        raise FailedError("the purge failed", why=result["error"], hint=hint, code="cdn.purge")
    what = output.count(len(set(options.keys)), "object") if options.keys else f"all of bucket {result['bucket']}"
    output.note(f"purged {what}" if result["done"] else f"still purging {what} in the background; {see}")
    return 0
