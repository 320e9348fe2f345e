"""Send a pushed-down subquery (a fragment) to the nodes that store shards, and collect all pages of each result.

The shard request router therefore sees one request and one response per node.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from concurrent.futures import Future

from query.errors import SqlError
from query.shards.messages import Holders
from query.shards.pushdown import results
from query.shards.pushdown.messages import (
    WAIT_S,
    CancelFragment,
    ContinueFragment,
    FragmentDeclined,
    FragmentFailed,
    FragmentPage,
    FragmentRunning,
    RunFragment,
)
from query.shards.shard_map import INSTANCE_PREFIX

SILENT_S = 3 * WAIT_S
"""After this long without a response from a holder, other holders get the fragment too."""

CANCEL_TIMEOUT_S = 5.0


class Exchange(Future[object]):
    """A future for the result of a pushed-down subquery on one node, which it fetches page by page.

    The result is the msgpack-encoded rows, or the node's refusal: `Unusable` or `FragmentDeclined`.
    """

    def __init__(
        self, holders: Holders, holder: str, request: RunFragment, timeout_s: float, has_room: Callable[[], bool]
    ) -> None:
        super().__init__()
        self._holders, self._holder, self._id, self._timeout_s = holders, holder, request.id, timeout_s
        self._pages: list[bytes] = []
        self._is_abandoned = False
        self.heard_at = time.monotonic()
        self.size_bytes = 0
        self._request, self._has_room = request, has_room

    def start(self) -> None:
        self._send(self._request)

    def abandon(self) -> None:
        """Stop the fragment on the holder. If the message is lost, the holder stops when no more requests come."""
        if not self.done() and not self._is_abandoned:
            self._is_abandoned = True
            self._cancel()

    def _cancel(self) -> None:
        self._holders.ask(self._holder, CancelFragment(self._id), CANCEL_TIMEOUT_S)

    def _send(self, request: object) -> None:
        self._holders.ask(self._holder, request, self._timeout_s).add_done_callback(self._receive)

    def _receive(self, sent: Future[object]) -> None:
        try:
            response = sent.result()
        except Exception as error:  # the router raises it, or fails over
            self.set_exception(error)
            return
        self.heard_at = time.monotonic()
        if isinstance(response, FragmentPage):
            self._pages.append(response.rows)
            self.size_bytes += len(response.rows)
            if response.is_last:
                whole, self._pages = b"".join(self._pages), []
                self.set_result(whole)
                return
        if isinstance(response, FragmentFailed):
            self.set_exception(SqlError(response.sqlstate, response.what, detail=response.detail, hint=response.hint))
        elif not isinstance(response, FragmentPage | FragmentRunning):
            self.set_result(response)
        elif self._is_abandoned:  # the first cancel request may have overtaken the fragment
            self._cancel()
        elif self._has_room():
            self._send(ContinueFragment(self._id, len(self._pages)))
        else:
            self.abandon()
            self.set_result(FragmentDeclined(str(results.too_large())))


class FragmentHolders:
    """The transport that sends one statement's pushed-down subqueries to the nodes that store shards.

    External PostgreSQL servers cannot run them, so a request to one completes immediately with None.
    """

    local_file = None

    def __init__(self, holders: Holders) -> None:
        self._holders = holders
        self._exchanges: list[Exchange] = []

    @property
    def local(self) -> str:
        return self._holders.local

    def ask(self, holder: str, request: object, timeout_s: float) -> Future[object]:
        assert isinstance(request, RunFragment), "this transport carries only fragments"
        if holder.startswith(INSTANCE_PREFIX):
            pulled: Future[object] = Future()
            pulled.set_result(None)
            return pulled
        exchange = Exchange(self._holders, holder, request, timeout_s, self._has_room)
        self._exchanges.append(exchange)
        exchange.start()
        return exchange

    def close(self) -> None:
        """Cancel the fragments that are still running."""
        exchanges, self._exchanges = self._exchanges, []
        for exchange in exchanges:
            exchange.abandon()

    def _has_room(self) -> bool:
        return sum(each.size_bytes for each in self._exchanges) <= results.RESULT_BYTES_MAX
