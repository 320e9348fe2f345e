"""Links that let whoever has them read one object, until they expire: a proof that only the bucket's key makes.

Nothing is stored for a link, so any node can check one, and removing the bucket ends them all.
"""

from __future__ import annotations

import hmac

from blake3 import blake3

PURPOSE = "freecloud storage v1: link to an object"


def proof_of(bucket_key: bytes, key: str, until_ms: int) -> str:
    """What the link to this object carries, in hex.

    Args:
        bucket_key: 32 bytes.
        until_ms: When it expires, on the leader's clock.
    """
    signing_key = blake3(bucket_key, derive_key_context=PURPOSE).digest()
    return str(blake3(until_ms.to_bytes(8, "big") + key.encode(), key=signing_key).hexdigest())


def is_proof(proof: str, bucket_key: bytes, key: str, until_ms: int) -> bool:
    """Whether it is that of this very object and end; takes as long for a wrong one."""
    return hmac.compare_digest(proof.encode(errors="replace"), proof_of(bucket_key, key, until_ms).encode())
