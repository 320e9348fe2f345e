"""The S3 endpoint and its access keys."""

from __future__ import annotations

from typing import TypedDict


class S3Endpoint(TypedDict):
    """The S3 port of the responding node."""

    endpoint: str  # Its URL
    region: str  # Region for clients that require one; the port accepts any
    certificate_pem: str | None  # Its TLS certificate chain; null if it listens only on loopback


class S3Key(TypedDict):
    """An access key, without its secret."""

    access_key_id: str  # Its id
    name: str  # Name given at its creation; may be empty
    buckets: list[str] | None  # Names of the buckets that it may use; null for all buckets
    read_only: bool  # Whether it may only read and list
    app: str | None  # App that gets it through `bucket` in app.yaml; null for a user's key
    created_by: str | None  # `owner`, or the `user:NAME` and `token:ID` with which it ends; null if unknown
    created_at: str  # Creation time (ISO 8601, UTC)


class S3Keys(TypedDict):
    """The access keys of the mesh."""

    keys: list[S3Key]  # Oldest first
    endpoint: str  # URL of the responding node's S3 port


class NewS3Key(S3Key):
    """A new access key, which works on every trusted node."""

    secret_access_key: str  # Its secret, which is shown only once
    endpoint: str  # URL of the responding node's S3 port
    region: str  # Region for clients that require one; the port accepts any
    ca_bundle: str | None  # File on the node with the self-signed certificate to trust; null if there is none
    created_buckets: list[str]  # Those of its buckets that did not exist and were created


class S3KeyRemoved(TypedDict):
    """An access key that was revoked."""

    access_key_id: str  # Its id
    app: str | None  # App that got a new key, which its replicas use once they restart; null if none
