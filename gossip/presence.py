"""This node's own signed alive message (`Claim`). Only this module raises the node's incarnation number."""

from __future__ import annotations

from dataclasses import replace

from gossip.messages import CLAIM_DOMAIN, Claim, ClaimBody, NodeStatus, first_incarnation, signed_bytes
from gossip.record import Sign
from mesh.names import NodeId


class Presence:
    """Holds this node's current signed alive message, whose incarnation starts above those of all earlier boots.

    Args:
        boot_counter: Increases with every boot. It must already be on disk.
        address: The UDP address that this node advertises.
    """

    def __init__(self, me: NodeId, *, boot_counter: int, address: str, sign: Sign) -> None:
        self._sign = sign
        self.until_ms = 0  # the end of a planned absence, by this node's wall clock
        self.claim = self._signed(ClaimBody(me, first_incarnation(boot_counter), NodeStatus.HERE, 0, address))

    @property
    def incarnation(self) -> int:
        return self.claim.body.incarnation

    @property
    def status(self) -> NodeStatus:
        return self.claim.body.status

    def refute(self, seen: int, *, wall_ms: int) -> Claim:
        """Sign and return an alive message with an incarnation above both `seen` and the current one."""
        incarnation = max(self.incarnation, seen) + 1
        return self._next(replace(self.claim.body, incarnation=incarnation, away_ms=max(0, self.until_ms - wall_ms)))

    def set_status(self, status: NodeStatus, until_ms: int = 0, *, wall_ms: int = 0) -> Claim:
        """Sign and return a new status: here, left, or away until `until_ms`. Both times use the local wall clock."""
        self.until_ms = until_ms
        body = self.claim.body
        return self._next(
            replace(body, incarnation=body.incarnation + 1, status=status, away_ms=max(0, until_ms - wall_ms))
        )

    def _next(self, body: ClaimBody) -> Claim:
        self.claim = self._signed(body)
        return self.claim

    def _signed(self, body: ClaimBody) -> Claim:
        return Claim(body, self._sign(CLAIM_DOMAIN, signed_bytes(body)))
