"""`freecloud storage keys`: access keys for S3 clients."""

from __future__ import annotations

import argparse
import shlex
from typing import TYPE_CHECKING, Any
from urllib.parse import urlsplit

from cli import output
from cli.options import about, client_of, node_of, verb, verbs
from daemon.client import segment
from mesh.errors import MissingError, UsageError

if TYPE_CHECKING:
    from daemon.documents.s3 import NewS3Key, S3Endpoint, S3Key, S3KeyRemoved, S3Keys

KEYS = "/v1/s3/keys"
CREATE_EXAMPLE = "freecloud storage keys create --bucket backups"
CERTIFICATE_EXAMPLE = "freecloud storage keys certificate > node.pem"


def configure(place: Any) -> None:
    summary = "create, list or remove access keys for S3 clients"
    inner = verbs(place.add_parser("keys", help=summary, description=summary, allow_abbrev=False), CREATE_EXAMPLE)
    create = verb(
        inner, "create", "create an access key, and its buckets if they are missing", create_key, CREATE_EXAMPLE
    )
    which = create.add_mutually_exclusive_group()
    text = "bucket that the key may use (repeatable; default: files)"
    about(which, "--bucket", "bucket", action="append", dest="buckets", metavar="BUCKET", help=text)  # type: ignore[arg-type]
    which.add_argument("--all-buckets", action="store_true", help="allow every bucket, including future ones")
    create.add_argument("--read-only", action="store_true", help="allow only reading and listing")
    create.add_argument("--name", default="", help="a name that identifies the key")
    verb(inner, "list", "list access keys", list_keys, "freecloud storage keys list")
    remove = verb(inner, "rm", "revoke an access key", remove_key, "freecloud storage keys rm laptop")
    about(remove, "id", "access key", metavar="KEY", help="key ID or name (see `freecloud storage keys list`)")
    verb(inner, "certificate", "print the S3 port's TLS certificate", show_certificate, CERTIFICATE_EXAMPLE)


def create_key(options: argparse.Namespace) -> int:
    request = {"name": options.name, "all_buckets": options.all_buckets, "read_only": options.read_only}
    key: NewS3Key = client_of(options).post(KEYS, request | ({"buckets": options.buckets} if options.buckets else {}))
    if options.json:
        output.result(key)
        return 0
    for bucket in key["created_buckets"]:
        output.note(f"created the bucket {bucket}")
    output.note(f"created a {_access(key)} key for {_buckets(key)}; save it now, because it will not be shown again")
    variables = {
        "AWS_ACCESS_KEY_ID": key["access_key_id"],
        "AWS_SECRET_ACCESS_KEY": key["secret_access_key"],
        "AWS_ENDPOINT_URL": key["endpoint"],
        "AWS_REGION": key["region"],
        "AWS_DEFAULT_REGION": key["region"],
    }
    node = node_of(options)
    if key["ca_bundle"] and not node:
        variables["AWS_CA_BUNDLE"] = key["ca_bundle"]
    for name, value in variables.items():
        output.line(f"export {name}={shlex.quote(value)}")
    if key["ca_bundle"]:
        output.note(
            f"the certificate is self-signed; for a client on another machine, run `{CERTIFICATE_EXAMPLE}` "
            "and set AWS_CA_BUNDLE to that file"
        )
    elif node and urlsplit(key["endpoint"]).hostname in ("127.0.0.1", "::1", "localhost"):
        output.note("only the node's own machine can reach this endpoint; for others, start it with --s3 0.0.0.0:6790")
    return 0


def list_keys(options: argparse.Namespace) -> int:
    answer: S3Keys = client_of(options).get(KEYS)
    if options.json:
        output.result(answer)
        return 0
    rows = [
        [
            key["access_key_id"],
            key["name"] or "-",
            _buckets(key),
            _access(key),
            key["app"] or "-",
            key["created_at"],
            key.get("created_by") or "-",
        ]
        for key in answer["keys"]
    ]
    empty = "no access keys; create one with `freecloud storage keys create`"
    output.table(["id", "name", "buckets", "access", "app", "created", "by"], rows, empty=empty)
    return 0


def remove_key(options: argparse.Namespace) -> int:
    if not options.id.strip():
        raise UsageError("no key was given", hint="see `freecloud storage keys list`")
    answer: S3KeyRemoved = client_of(options).delete(f"{KEYS}/{segment(options.id.strip())}")
    if options.json:
        output.result(answer)
        return 0
    output.note(f"access key {answer['access_key_id']} was revoked")
    if app := answer["app"]:
        output.note(f"{app} has a new key, which its replicas get when they start; run `freecloud apps restart {app}`")
    return 0


def show_certificate(options: argparse.Namespace) -> int:
    answer: S3Endpoint = client_of(options).get("/v1/s3")
    if options.json:
        output.result(answer)
        return 0
    if answer["certificate_pem"] is None:
        raise MissingError(
            "the S3 port has no certificate",
            why="it uses TLS only when it listens beyond loopback",
            hint="start the node with --s3 0.0.0.0:6790, or see the warnings of `freecloud status`",
        )
    for line in answer["certificate_pem"].splitlines():
        output.line(line)
    return 0


def _buckets(key: S3Key) -> str:
    return "all buckets" if key["buckets"] is None else ", ".join(key["buckets"])


def _access(key: S3Key) -> str:
    return "read-only" if key["read_only"] else "read-write"
