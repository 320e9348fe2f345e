"""Recognizes the requests that ask for a feature that this server lacks, so that none is silently ignored."""

from __future__ import annotations

from collections.abc import Mapping

from storage.s3.errors import not_implemented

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
    "x-amz-server-side-encryption": "Choosing server-side encryption (all objects are encrypted at rest)",
    "x-amz-copy-source-server-side-encryption": "Choosing server-side encryption (all objects are encrypted at rest)",
    "x-amz-object-lock-": "Object lock",
    "x-amz-bucket-object-lock-enabled": "Object lock",
    "x-amz-tagging": "Tagging",
    "x-amz-acl": "An ACL other than private (see `freecloud storage public`)",
    "x-amz-grant-": "An ACL other than private (see `freecloud storage public`)",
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
    "x-amz-storage-class": ("standard",),
    "x-amz-tagging-directive": ("copy", "replace"),
}
"""Values that ask for what the server does anyway."""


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


def refuse_unsupported_headers(headers: Mapping[str, str]) -> None:
    """Raise NotImplemented if a header asks for a feature that this server lacks."""
    for name, value in headers.items():
        if name.startswith(_PREFIXES) and value and value.lower() not in _HARMLESS.get(name, ()):
            raise not_implemented(next(what for prefix, what in _FEATURES.items() if name.startswith(prefix)))
