"""No member believes a claim or record that its node never signed. Every simulated signature is recorded.

A dishonest member may have the mesh's key, but not another node's. Signatures from any boot of the node count.
"""

from __future__ import annotations

from gossip.messages import CLAIM_DOMAIN, Claim, signed_bytes
from gossip.record import SIGNING_DOMAIN, Sign, SignedRecord
from mesh.names import NodeId
from tests.sim.checkers.violation import Violation
from tests.sim.identities import node_id, signing_key


class Said:
    """All signatures of one run."""

    def __init__(self) -> None:
        self._signed: set[tuple[NodeId, bytes]] = set()

    def signer(self, name: str) -> Sign:
        """Signs with the key of the node of this name, and takes note."""
        key, owner = signing_key(name), node_id(name)

        def sign(domain: bytes, message: bytes) -> bytes:
            self._signed.add((owner, domain + message))
            return key.sign(domain + message).signature

        return sign

    def check_claim(self, observer: str, claim: Claim) -> None:
        """An observer goes by this claim."""
        self._check(observer, claim.body.node_id, CLAIM_DOMAIN + signed_bytes(claim.body), f"claim {claim.body}")

    def check_record(self, observer: str, signed: SignedRecord) -> None:
        """An observer shows this record."""
        what = f"record {signed.boot_counter}.{signed.version}"
        self._check(observer, signed.node_id, SIGNING_DOMAIN + signed.record, what)

    def _check(self, observer: str, owner: NodeId, message: bytes, what: str) -> None:
        if (owner, message) not in self._signed:
            raise Violation("gossip-said", f"{observer} believes that {owner[:6]} said what it never signed: {what}")
