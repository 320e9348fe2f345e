"""Sends an untrusted node its orders: the apps that it is to run and serve."""

from __future__ import annotations

from collections.abc import Callable

import trio
from blake3 import blake3

from consensus.ledger.ledger import Ledger
from daemon.edge.untrusted.order_contents import orders_for
from daemon.edge.untrusted.orders import OFFER_ORDERS, ORDERS, ORDERS_BYTES_MAX, OrdersVersion
from mesh.errors import ExhaustedError, FreecloudError, RefusedError
from mesh.names import NodeId
from mesh.peers.peers import Peers

OFFER_S = 60.0


class OrderSender:
    """Sends one untrusted node its orders: the apps that the cluster state assigns to it.

    Between deliveries it caches only a digest of the orders, to detect when the node's copy is out of date.

    Args:
        decrypt: Returns the value of a secret.
    """

    def __init__(self, node_id: NodeId, ledger: Ledger, peers: Peers, decrypt: Callable[[str], bytes]) -> None:
        self._node_id = node_id
        self._ledger = ledger
        self._peers = peers
        self._decrypt = decrypt
        self._digest = b""
        self._digest_at = -1  # `LedgerState.change_count` when it was computed
        self._offered: tuple[OrdersVersion, bytes] | None = None

    def is_behind(self, held: OrdersVersion) -> bool:
        """Return whether a node that holds this version needs this node's orders.

        Raises:
            FreecloudError: They cannot be derived now.
        """
        return self._version(b"").is_newer_than(held) and self.digest() != held.digest

    def digest(self) -> bytes:
        """Return the digest of the current orders. Raises like `is_behind`."""
        if self._digest_at != self._ledger.state.change_count:
            self._encode()
        return self._digest

    async def offer(self) -> bool:
        """Offer the current orders, and return whether the node answered."""
        try:
            version, _ = self._offered = self._encode()
            await self._peers.call(self._node_id, OFFER_ORDERS, version, deadline=trio.current_time() + OFFER_S)
        except FreecloudError:
            return False  # the caller tries again
        finally:
            self._offered = None
        return True

    def take(self, version: OrdersVersion) -> bytes:
        """Return the encoded orders of the offer in progress, once."""
        if self._offered is None or self._offered[0] != version:
            raise RefusedError("these orders are not on offer", code="orders.stale")
        encoded, self._offered = self._offered[1], None
        return encoded

    def _encode(self) -> tuple[OrdersVersion, bytes]:
        state = self._ledger.state
        encoded = ORDERS.encode_oldest(orders_for(state, self._node_id, self._decrypt))
        if len(encoded) > ORDERS_BYTES_MAX:
            raise ExhaustedError(f"its replicas' settings and secrets exceed {ORDERS_BYTES_MAX >> 20} MiB")
        self._digest, self._digest_at = blake3(encoded).digest(), state.change_count
        return self._version(self._digest), encoded

    def _version(self, digest: bytes) -> OrdersVersion:
        state = self._ledger.state
        return OrdersVersion(state.mesh.epoch if state.mesh else 0, state.applied, digest)
