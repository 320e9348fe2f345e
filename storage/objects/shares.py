"""Share links: expiring URLs, signed with the bucket's key, that grant read access to one object.

Links are not stored, so any node can verify one. Deleting the bucket invalidates all of its links.
"""

from __future__ import annotations

import hmac

from blake3 import blake3

PURPOSE = "freecloud storage v1: link to an object"


def version_subject(key: str, version: str) -> str:
    """Return what a link to one version signs in place of the key. No object's key contains a NUL."""
    return f"{key}\0{version}"


def proof_of(bucket_key: bytes, key: str, until_ms: int) -> str:
    """Return the signature of a link to this object, in hex.

    Args:
        bucket_key: 32 bytes.
        until_ms: When it expires, on the leader's clock.
    """
    signing_key = blake3(bucket_key, derive_key_context=PURPOSE).digest()
    return str(blake3(until_ms.to_bytes(8, "big") + key.encode(), key=signing_key).hexdigest())


def is_proof(proof: str, bucket_key: bytes, key: str, until_ms: int) -> bool:
    """Check a link's signature against this object and expiry, in constant time."""
    return hmac.compare_digest(proof.encode(errors="replace"), proof_of(bucket_key, key, until_ms).encode())
