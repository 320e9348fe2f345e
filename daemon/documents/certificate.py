"""The certificate of a node's API."""

from __future__ import annotations

from typing import Literal, TypedDict


class ApiCertificate(TypedDict):
    """The TLS certificate that the responding node serves to browsers. API tokens pin a different one."""

    source: Literal["none", "self-signed", "file"]  # file means `tls_cert`; an API on loopback has none
    fingerprint: str | None  # SHA-256 in uppercase hex, separated by colons
    names: list[str]  # Host names and IP addresses that it is valid for
    expires_at: str | None  # End of its validity (ISO 8601, UTC)
    path: str | None  # Its file on the node
    warnings: list[str]  # Problems with it, one sentence each


class CertificateProof(TypedDict):
    """Lets a client trust a node other than the one that its API token pins, before it sends the token."""

    proof: str  # HMAC-SHA256 in hex of the node's pin under the hash of the token's secret; arbitrary for an unknown id
