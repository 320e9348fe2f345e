"""The addresses at which this node dials each member, merged from the cluster state, the member itself and hints.

A hint is an unverified address, such as one from mDNS; only the TLS handshake proves which node is there. Hints are
therefore tried last and never replace other addresses.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable
from dataclasses import dataclass

from consensus.ledger.records import Member
from mesh.errors import UsageError
from mesh.names import NodeId
from mesh.security.validation import ADDRESSES_MAX, check_address
from mesh.transports.address import is_url, link_address, parse_address, parse_public_url

HINTS_MAX = 2
"""The number of unverified addresses kept per member."""


@dataclass(slots=True)
class _Entry:
    recorded: tuple[str, ...] = ()  # in the cluster state
    tcp: tuple[str, ...] = ()  # the latest from any source but hints
    urls: tuple[str, ...] = ()  # only the cluster state adds or removes these
    hints: tuple[str, ...] = ()  # newest first
    published: tuple[str, ...] = ()

    def addresses(self) -> tuple[str, ...]:
        return tuple(dict.fromkeys(self.tcp + self.urls + self.hints))


class AddressBook:
    """Tracks the addresses at which to dial each member, and passes them, best first, to `publish` on each change.

    Args:
        learned: The TCP address that each member last gave in its hello or gossip record. The caller keeps it when
            the node restarts to resync, because the cluster state that it replays may have only former addresses.
    """

    def __init__(
        self, publish: Callable[[NodeId, tuple[str, ...]], None], learned: dict[NodeId, str] | None = None
    ) -> None:
        self._publish = publish
        self._entries: dict[NodeId, _Entry] = {}
        self._learned = {} if learned is None else learned
        self._inherited = dict(self._learned)

    def resume(self, members: Iterable[Member]) -> None:
        """Restore the addresses that the previous boot learned for these members, before the cluster state loads."""
        for member in members:
            if member.node_id in self._inherited and member.node_id not in self._entries:
                self.set_recorded(member.node_id, member.addresses)

    def _entry(self, node_id: NodeId) -> _Entry:
        if node_id not in self._entries:
            self._entries[node_id] = _Entry(hints=(self._inherited[node_id],) if node_id in self._inherited else ())
        return self._entries[node_id]

    def set_recorded(self, node_id: NodeId, addresses: tuple[str, ...]) -> None:
        """Set a member's addresses from the cluster state. Unchanged ones do not override those that it announced."""
        entry = self._entry(node_id)
        if addresses != entry.recorded:
            entry.recorded = addresses
            entry.tcp, entry.urls = _split(addresses)
            self._update(node_id, entry)

    def set_announced(self, node_id: NodeId, addresses: tuple[str, ...]) -> None:
        """Set the TCP addresses that a member announced in its gossip record or its link handshake."""
        entry = self._entry(node_id)
        entry.tcp = _split(addresses)[0] or entry.tcp
        if entry.tcp:
            self._learned[node_id] = entry.tcp[0]
        self._update(node_id, entry)

    def add_hint(self, node_id: NodeId, address: str) -> bool:
        """Add an address at which a known member may be, and return whether it is new."""
        entry = self._entries.get(node_id)
        if entry is None or address in entry.addresses():
            return False
        entry.hints = (address, *entry.hints)[:HINTS_MAX]
        self._update(node_id, entry)
        return True

    def publish_again(self, node_id: NodeId) -> None:
        """Publish a member's addresses even if they have not changed."""
        if (entry := self._entries.get(node_id)) is not None:
            entry.published = ()
            self._update(node_id, entry)

    def keep_only(self, node_ids: Collection[NodeId]) -> None:
        self._entries = {node_id: entry for node_id, entry in self._entries.items() if node_id in node_ids}

    def _update(self, node_id: NodeId, entry: _Entry) -> None:
        addresses = entry.addresses()
        if addresses and addresses != entry.published:
            entry.published = addresses
            self._publish(node_id, addresses)


def address_as_typed(text: str) -> str:
    """Return the address that a user means by HOST:PORT, or by a gateway's public or WebSocket URL.

    Raises:
        UsageError: It is none of these.
    """
    scheme, is_a_url, rest = text.strip().partition("://")
    if not is_a_url:
        return check_address(text.strip())
    scheme = {"ws": "http", "wss": "https"}.get(scheme.lower(), scheme)
    return link_address(parse_public_url(f"{scheme}://{rest}"))


def has_moved(member: Member | None, address: str) -> bool:
    """Return whether the cluster state lists a member at another address than its present one."""
    return member is not None and address not in member.addresses


def _split(addresses: Iterable[str]) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """Return the TCP addresses and the URLs among those that can be dialled."""
    valid = [address for address in addresses if _is_valid(address)][:ADDRESSES_MAX]
    return tuple(each for each in valid if not is_url(each)), tuple(each for each in valid if is_url(each))


def _is_valid(address: str) -> bool:
    try:
        return not parse_address(address).member
    except UsageError:
        return False
