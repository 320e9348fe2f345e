"""`freecloud storage shares` and `unshare`: list and end share links."""

from __future__ import annotations

import argparse
import hashlib
from typing import TYPE_CHECKING, Any
from urllib.parse import parse_qs

from cli import output
from cli.options import about, client_of, verb
from daemon.client import segment

if TYPE_CHECKING:
    from daemon.documents.files import ShareEnded, SharePage

ID_LENGTH = 16


def configure(place: Any) -> None:
    parser = verb(place, "shares", "list the share links that work", list_shares, "freecloud storage shares")
    about(parser, "--bucket", "bucket", metavar="BUCKET", help="list only this bucket's links")
    parser = verb(place, "unshare", "end share links", end_shares, "freecloud storage unshare 3f9a1c0e5b7d2468")
    parser.add_argument("links", nargs="+", metavar="LINK", help="ID from `storage shares`, or the link's URL")


def list_shares(options: argparse.Namespace) -> int:
    client = client_of(options)
    page: SharePage = client.get("/v1/shares", bucket=options.bucket)
    shares = page["shares"]
    while page["after"]:
        page = client.get("/v1/shares", bucket=options.bucket, after=page["after"])
        shares += page["shares"]
    if options.json:
        output.result({**page, "shares": shares})
        return 0
    rows = [
        [each["id"], each["bucket"], each["key"], each["version"] or "current", each["created_by"], each["expires_at"]]
        for each in sorted(shares, key=lambda each: (each["bucket"], each["key"], each["created_at"]))
    ]
    output.table(["id", "bucket", "key", "version", "created by", "expires"], rows, empty="no share links")
    if before := page["unlisted_before"]:
        output.note(f"links from before {before} are not listed; end them with `freecloud storage unshare unlisted`")
    return 0


def end_shares(options: argparse.Namespace) -> int:
    client = client_of(options)
    for given in options.links:
        answer: ShareEnded = client.delete(f"/v1/shares/{segment(_id_of(given))}")
        if options.json:
            output.result(answer)
        else:
            output.note("ended all unlisted links" if answer["id"] == "unlisted" else f"ended the link {answer['id']}")
    return 0


def _id_of(given: str) -> str:
    """Derive the id from a link's URL, so that its secret stays out of the audit log."""
    proofs = parse_qs(given.partition("?")[2]).get("proof")
    return hashlib.sha256(proofs[0].encode()).hexdigest()[:ID_LENGTH] if proofs else given
