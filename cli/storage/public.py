"""`freecloud storage public`: buckets that anyone may read, and websites."""

from __future__ import annotations

import argparse
from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING, Any

from cli import output
from cli.options import about, client_of, duration_ms, verb
from cli.storage.buckets import duration_text
from daemon.client import Client, segment
from mesh.errors import UsageError
from mesh.secret_files import is_secret_path

if TYPE_CHECKING:
    from daemon.documents.cdn import PublicBucket, PublicBuckets, WithheldObjects
    from daemon.documents.files import Bucket, Buckets

EXAMPLE = "freecloud storage public site --website --cache 1h"
WITHHELD_SHOWN_MAX = 20
LOOPBACK_URLS = ("http://127.", "http://localhost:", "http://[::1]:")
NONE_PUBLIC = "no bucket is public; publish one with `freecloud storage public BUCKET`"


def configure(place: Any) -> None:
    parser = verb(place, "public", "let anyone read a bucket, or list public buckets", run, EXAMPLE)
    about(parser, "bucket", "bucket", nargs="?", metavar="BUCKET", help="bucket name (default: list public buckets)")
    parser.add_argument("--website", action="store_true", default=None, help="also serve it as a website")
    parser.add_argument("--no-website", action="store_false", dest="website", help="stop serving it as a website")
    parser.add_argument("--cache", metavar="TIME", help="time in a CDN's cache, or 0 (default: 1h with a CDN, else 0)")
    parser.add_argument("--off", action="store_true", help="make the bucket private again")


def run(options: argparse.Namespace) -> int:
    has_settings = options.website is not None or options.cache is not None
    if options.bucket is None:
        if has_settings or options.off:
            raise UsageError("the name of a bucket is missing", hint=f"example: {EXAMPLE}")
        return _list(options)
    if has_settings and options.off:
        raise UsageError("--off cannot be used with --website, --no-website or --cache")
    wanted = {"website": options.website, "cache_s": _cache_s(options.cache)}
    client, path = client_of(options), f"/v1/public/{segment(options.bucket)}"
    bucket: PublicBucket = client.delete(path) if options.off else client.call("PUT", path, body=wanted)
    if options.json:
        output.result(bucket)
    elif options.off:
        output.note(f"bucket {bucket['name']} is private")
        if bucket["cdn_urls"]:
            output.note(f"its CDN may still have copies; check with `freecloud storage purge {bucket['name']}`")
    else:
        _show(bucket)
        withheld: WithheldObjects = client.get(f"{path}/withheld")
        _warn_of_withheld(withheld["keys"])
        if not withheld["is_complete"]:
            output.note("the bucket is too large to name every file that is withheld because it may hold secrets")
    return 0


def warn_of_withheld_uploads(client: Client, bucket: str, keys: Iterable[str]) -> None:
    """Name those of these new objects that visitors will not get, if the bucket is public."""
    if secret := sorted(filter(is_secret_path, keys)):
        answer: Buckets = client.get("/v1/buckets")
        if any(each["name"] == bucket and each.get("public") for each in answer["buckets"]):
            _warn_of_withheld(secret)


def _warn_of_withheld(keys: Sequence[str]) -> None:
    """Name the objects that may hold secrets. A hidden folder, such as `.git`, is named in place of its files."""
    names = list(dict.fromkeys(map(_hidden_folder_or_key, keys)))
    shown = names[:WITHHELD_SHOWN_MAX]
    if len(names) > len(shown):
        shown.append(f"and {len(names) - len(shown)} more")
    if shown:
        output.warn(f"visitors do not get these files, because they may hold secrets: {', '.join(shown)}")


def _hidden_folder_or_key(key: str) -> str:
    folders = (key[: end + 1] for end, character in enumerate(key) if character == "/")
    return next(filter(is_secret_path, folders), key)


def access_text(bucket: Bucket | PublicBucket) -> str:
    return "website" if bucket["website"] else "public" if bucket["public"] else "private"


def cache_text(cache_s: int) -> str:
    return duration_text(cache_s) if cache_s else "off"


def _cache_s(text: str | None) -> int | None:
    if text is None:
        return None
    return 0 if text in ("0", "0s", "off") else duration_ms(text) // 1000


def _show(bucket: PublicBucket) -> None:
    output.note(f"bucket {bucket['name']} is public: anyone who knows an object's name can read it")
    shown = {
        "objects": f"{bucket['url']}KEY",
        "website": " ".join(bucket["website_urls"]),
        "cdn": " ".join(f"{url}/" for url in bucket["cdn_urls"]),
        "cache": cache_text(bucket["cache_s"]),
    }
    output.fields({name: value for name, value in shown.items() if value})
    if (bucket["url"] or "").startswith(LOOPBACK_URLS) and not bucket["cdn_urls"]:
        output.note("these URLs work only on the node's machine, because the node's `--s3` is on loopback")
    for warning in bucket["warnings"]:
        output.warn(warning)


def _list(options: argparse.Namespace) -> int:
    answer: PublicBuckets = client_of(options).get("/v1/public")
    if options.json:
        output.result(answer)
        return 0
    rows = [
        [
            bucket["name"],
            access_text(bucket),
            cache_text(bucket["cache_s"]),
            next(iter(bucket["website_urls"]), bucket["url"] or "-"),
            " ".join(bucket["cdn_urls"]) or "-",
        ]
        for bucket in answer["buckets"]
    ]
    output.table(["bucket", "access", "cache", "url", "cdn"], rows, empty=NONE_PUBLIC)
    return 0
