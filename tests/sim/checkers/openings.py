"""A sealed datagram opens once, and what nobody sealed opens never and leaves no trace in whoever tried it."""

from __future__ import annotations

from gossip.encryption import HEADER_BYTES, DatagramCipher
from mesh.errors import ProtocolError
from mesh.names import NodeId
from tests.sim.checkers.violation import Violation


class Forged(bytes):
    """A datagram that no member has sealed for this mesh: the network carries it like any other."""


class Openings:
    """What one life opens."""

    def __init__(self, observer: str, seal: DatagramCipher) -> None:
        self._observer = observer
        self._seal = seal
        self._opened: set[bytes] = set()

    def open(self, now: float, datagram: bytes) -> tuple[NodeId, bytes]:
        """As `DatagramCipher.decrypt`, which it watches."""
        if isinstance(datagram, Forged):
            return self._try_forged(now, datagram)
        sender, payload = self._seal.decrypt(now, datagram)
        header = datagram[:HEADER_BYTES]
        if header in self._opened:
            raise Violation("openings", f"{self._observer} opened one datagram of {sender[:6]} twice")
        self._opened.add(header)
        return sender, payload

    def _try_forged(self, now: float, datagram: bytes) -> tuple[NodeId, bytes]:
        before = self._memory()
        try:
            sender, _ = self._seal.decrypt(now, datagram)
        except ProtocolError:
            if self._memory() != before:
                raise Violation("openings", f"{self._observer} remembers a datagram that it refused") from None
            raise
        raise Violation("openings", f"{self._observer} opened what nobody sealed, as {sender[:6]}'s")

    def _memory(self) -> list[tuple[object, ...]]:
        """What the seal knows of its senders."""
        return [
            (node_id, known.boot, known.heard_at, repr(known.windows)) for node_id, known in self._seal._senders.items()
        ]
