"""Uses leases to stop a node that has lost its advisory locks from committing as if it still held them.

A lease is a random id under which a node holds its advisory locks; commits under a revoked lease are rejected. A lock
is granted only after Raft has recorded the requesting node's lease and revoked the leases of disconnected nodes.
"""

from __future__ import annotations

import logging
import secrets
from collections.abc import Callable
from dataclasses import replace
from functools import partial

import trio

from mesh.errors import FreecloudError
from query.access import NEWEST_S, Access
from query.execution.concurrency.holders import Holder
from query.locking.advisory.messages import FAILED, Reply
from query.store.entries import SQL
from query.store.lock_leases import SetLeases

logger = logging.getLogger(__name__)

IDS_AT_ONCE = 1000
"""Transaction ids per Raft entry."""


class Client:
    """The advisory lock manager's record of one connected node, kept for as long as the connection lasts.

    Args:
        say: Sends it a reply.
        holders: Its transactions, by the numbers that its requests use.
    """

    def __init__(self, say: Callable[[Reply], None], holders: dict[int, Holder]) -> None:
        self.say, self.holders = say, holders
        self.lease = 0


class Leases:
    """Records in the Raft log which connected nodes may hold advisory locks, by giving each a revocable lease id."""

    def __init__(self, access: Access) -> None:
        self._access = access
        self._stored: dict[Client, int] = {}
        self._has_revoked = False
        self._ids = range(0)
        self._replies: list[tuple[Client, Reply]] = []
        self._wanting_ids: list[tuple[Client, Reply]] = []
        self._adding: dict[Client, int] | None = None  # by the entry that is under way

    def reply(self, client: Client, reply: Reply) -> None:
        """Send a reply with the node's lease."""
        self._replies.append((client, reply))
        self._advance()

    def reply_with_id(self, client: Client, number: int) -> None:
        """Send the next transaction id."""
        self._wanting_ids.append((client, Reply(number)))
        self._advance()

    def revoke(self, client: Client) -> None:
        """Have the node's lease revoked before the next reply."""
        self._has_revoked |= bool(self._stored.pop(client, 0) or (self._adding and self._adding.pop(client, 0)))
        client.lease = 0

    def disconnect(self, client: Client) -> None:
        """Revoke the node's lease, and drop the replies that it has not received."""
        self.revoke(client)
        self._replies = [each for each in self._replies if each[0] is not client]
        self._wanting_ids = [each for each in self._wanting_ids if each[0] is not client]

    def close(self) -> None:
        """Drop all replies, so that no further entry revokes the next manager's leases."""
        self._replies, self._wanting_ids = [], []

    def _advance(self) -> None:
        while self._wanting_ids and self._ids:
            (client, reply), value, self._ids = self._wanting_ids.pop(0), self._ids[0], self._ids[1:]
            client.say(replace(reply, value=value))
        if self._adding is not None:
            return
        new = {client for client, _ in self._replies if not client.lease}
        if new or self._wanting_ids or (self._replies and self._has_revoked):
            self._propose({client: 1 + secrets.randbits(62) for client in new})
            return
        replies, self._replies = self._replies, []
        for client, reply in replies:
            client.say(replace(reply, value=client.lease))

    def _propose(self, adding: dict[Client, int]) -> None:
        ids = IDS_AT_ONCE if self._wanting_ids else 0
        entry = SQL.encode(SetLeases(tuple(self._stored.values()), tuple(adding.values()), ids))
        self._adding, self._has_revoked = adding, False
        if not self._access.propose_soon(entry, deadline=trio.current_time() + NEWEST_S, tell=partial(self._done, ids)):
            self._fail()

    def _done(self, ids: int, result: str | FreecloudError) -> None:
        if isinstance(result, FreecloudError):
            logger.info("could not record the leases of advisory locks: %s", result)
            self._fail()
            return
        added, self._adding = self._adding or {}, None
        for client, lease in added.items():
            client.lease = self._stored[client] = lease
        if ids:
            self._ids = range(int(result), int(result) + ids)
        self._advance()

    def _fail(self) -> None:
        failed = self._replies + self._wanting_ids
        self._adding, self._has_revoked, self._replies, self._wanting_ids = None, True, [], []
        for client, reply in failed:
            client.say(Reply(reply.number, FAILED))
