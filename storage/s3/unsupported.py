"""Recognizes the requests that ask for a feature that this server lacks, so that none is silently ignored."""

from __future__ import annotations

from collections.abc import Mapping

from mesh.errors import MissingError
from storage.s3.context import S3Context
from storage.s3.errors import S3Error, not_implemented
from storage.s3.request import RequestHead

ENCRYPTED = {"x-amz-server-side-encryption": "AES256"}
"""In responses about an object. Every object is encrypted at rest with AES-256-GCM."""

SUBRESOURCES = frozenset(
    [
        "abac",
        "accelerate",
        "acl",
        "analytics",
        "attributes",
        "cors",
        "delete",
        "encryption",
        "intelligent-tiering",
        "inventory",
        "legal-hold",
        "lifecycle",
        "location",
        "logging",
        "metadataConfiguration",
        "metadataTable",
        "metrics",
        "notification",
        "object-lock",
        "ownershipControls",
        "policy",
        "policyStatus",
        "publicAccessBlock",
        "renameObject",
        "replication",
        "requestPayment",
        "restore",
        "retention",
        "select",
        "session",
        "tagging",
        "torrent",
        "uploadId",
        "uploads",
        "versioning",
        "versions",
        "website",
    ]
)

_PARAMETERS = frozenset(
    [
        "bucket-region",
        "continuation-token",
        "delimiter",
        "encoding-type",
        "fetch-owner",
        "key-marker",
        "list-type",
        "marker",
        "max-buckets",
        "max-keys",
        "max-parts",
        "max-uploads",
        "part-number-marker",
        "partNumber",
        "prefix",
        "start-after",
        "upload-id-marker",
        "version-id-marker",
        "versionId",
    ]
)
"""Arguments of operations, which clients may send without a value."""

_FEATURES = {
    "x-amz-server-side-encryption": "Encryption other than AES256 with the bucket's own key",
    "x-amz-copy-source-server-side-encryption": "Encryption other than AES256 with the bucket's own key",
    "x-amz-object-lock-": "Object lock",
    "x-amz-bucket-object-lock-enabled": "Object lock",
    "x-amz-tagging": "Tagging",
    "x-amz-acl": "An ACL other than private or public-read (see `freecloud storage public`)",
    "x-amz-grant-": "An ACL other than private or public-read (see `freecloud storage public`)",
    "x-amz-storage-class": "A storage class other than STANDARD",
    "x-amz-website-redirect-location": "A website redirect",
    "x-amz-write-offset-bytes": "Appending to an object",
    "x-amz-mfa": "MFA delete",
    "x-amz-if-match-": "A condition on an object's size or time",
}
"""By the beginning of a header's name."""

_PREFIXES = tuple(_FEATURES)

_HARMLESS = {
    "x-amz-acl": ("private", "bucket-owner-full-control", "bucket-owner-read"),
    "x-amz-bucket-object-lock-enabled": ("false",),
    "x-amz-grant-full-control": ("id=freecloud", 'id="freecloud"'),
    "x-amz-object-lock-legal-hold": ("off",),
    "x-amz-server-side-encryption": ("aes256",),
    "x-amz-server-side-encryption-bucket-key-enabled": ("false",),
    "x-amz-storage-class": ("standard",),
    "x-amz-tagging-directive": ("copy", "replace"),
}
"""Values that ask for what the server does anyway."""

_PUBLIC_READ = (
    ("x-amz-acl", "public-read"),
    ("x-amz-grant-read", "uri=http://acs.amazonaws.com/groups/global/allusers"),
)
"""Headers that are true in a public bucket."""

_ACL_HEADERS = ("x-amz-acl", "x-amz-grant-")
_PRIVATE_IN_PUBLIC = (
    "The request asks for a private object, but anyone can read the objects of this public bucket. "
    "Use a private bucket, or ask for the ACL public-read: `--s3-acl public-read` in rclone, `--acl public-read` in "
    "the AWS CLI, `--acl-public` in s3cmd, `ACL` in boto3, or `default_acl` in django-storages."
)


def subresource_of(query: Mapping[str, str]) -> str:
    """Return the parameter that selects the operation, or "". Several are joined, and match no operation.

    An unknown parameter without a value counts too: taking `PUT /bucket/key?newFeature` for an upload would destroy
    the object.
    """
    return "&".join(
        name
        for name, value in query.items()
        if name in SUBRESOURCES
        or not (value or name in _PARAMETERS or name.lower().startswith(("x-amz-", "response-", "content-")))
    )


async def refuse_unsupported_headers(context: S3Context, head: RequestHead) -> None:
    """Raise S3Error if a header asks for a feature that this server lacks, unless it is true already."""
    for name, value in head.headers.items():
        if not (name.startswith(_PREFIXES) and value) or value.lower() in _HARMLESS.get(name, ()):
            continue
        if (name, _plain(value)) not in _PUBLIC_READ:
            raise not_implemented(next(what for prefix, what in _FEATURES.items() if name.startswith(prefix)))
        if not await _is_public(context, head.bucket):
            message = (
                "The ACL public-read is accepted only in a public bucket, because objects have no ACLs of their own. "
                f"Remove it, or publish the whole bucket with `freecloud storage public {head.bucket[:100]}`."
            )
            raise S3Error(501, "NotImplemented", message)
    if _asks_for_private_object(head) and await _is_public(context, head.bucket):
        raise S3Error(400, "AccessControlListNotSupported", _PRIVATE_IN_PUBLIC)


def _asks_for_private_object(head: RequestHead) -> bool:
    """Check whether a request gives an object an ACL that does not let everyone read it."""
    acl = {(name, _plain(value)) for name, value in head.headers.items() if value and name.startswith(_ACL_HEADERS)}
    return bool(acl and head.key) and head.method in ("PUT", "POST") and acl.isdisjoint(_PUBLIC_READ)


def _plain(value: str) -> str:
    return value.lower().replace('"', "")


async def _is_public(context: S3Context, bucket: str) -> bool:
    """Check whether anyone may read a bucket. It may have been published a moment ago, through another node."""
    if context.public is None or not bucket:
        return False
    try:
        return context.public.access(bucket).is_public or (await context.public.read_access(bucket)).is_public
    except MissingError:
        return False
