"""Route the SQL process's requests for table shards to the servers that store them.

Requests for this node and for external PostgreSQL servers are served in this process; those for other nodes go through
the daemon. The holder's service is imported on the first request.
"""

from __future__ import annotations

import socket
import threading
import time
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path
from typing import TYPE_CHECKING

from mesh.errors import DeadlineError, ExhaustedError
from query.channel.holder_channel import CALLS_MAX, HolderChannel, failed, too_many_calls
from query.channel.messages import INSTANCE_PREFIX, AskHolder, Begin
from query.errors import told_of
from query.shards.messages import HOLDER

if TYPE_CHECKING:
    from query.access import Access
    from query.shards.holding.file import ShardFile
    from query.shards.holding.service import HolderService


THREADS = 4
"""In each of three pools, so that neither long reads nor a silent instance keep the leader's polls waiting."""


class ChannelHolders:
    """Forwards shard requests over a local socket, from the worker process for slow statements to the SQL process."""

    def __init__(self, local: str, channel: HolderChannel) -> None:
        self.local = local
        self.local_file: ShardFile | None = None
        self.channel = channel

    def ask(self, holder: str, request: object, timeout_s: float) -> Future[object]:
        """See `Holders.ask`."""
        decoded: Future[object] = Future()
        decoded.set_running_or_notify_cancel()

        def decode(done: Future[bytes]) -> None:
            try:
                decoded.set_result(HOLDER.decode(done.result()))
            except Exception as error:
                decoded.set_exception(told_of(error))

        try:
            sent = self.channel.call(holder, _encoded(request), timeout_s)
        except ExhaustedError as error:
            sent = failed(error)
        sent.add_done_callback(decode)
        return decoded


class HolderRoutes(ChannelHolders):
    """Routes the SQL process's shard requests to local storage, to attached servers, or through the daemon.

    Args:
        end: The socket to the daemon.
    """

    def __init__(self, access: Access, begin: Begin, end: socket.socket) -> None:
        super().__init__(begin.node, HolderChannel(end, self.serve))
        self._access, self._begin = access, begin
        self._lock = threading.Lock()
        self._opening = threading.Lock()
        self._service: HolderService | None = None
        self._pools: dict[str, ThreadPoolExecutor] = {}
        self._under_way = 0
        self.served = 0
        """Calls that were started in this process."""

    @property
    def is_busy(self) -> bool:
        return self._under_way > 0 or (self._service is not None and self._service.is_busy)

    def ask(self, holder: str, request: object, timeout_s: float) -> Future[object]:
        """See `Holders.ask`."""
        if not self._is_served_here(holder):
            return super().ask(holder, request, timeout_s)
        return self._submit(holder, timeout_s, lambda service: service.answer(holder, request))

    def serve(self, call: AskHolder) -> Future[bytes]:
        """Start a call from the daemon or from the worker process."""
        if not self._is_served_here(call.holder):
            return self.channel.call(call.holder, call.request, call.seconds)

        def answer(service: HolderService) -> bytes:
            return _encoded(service.answer(call.holder, HOLDER.decode(call.request)))

        return self._submit(call.holder, call.seconds, answer, is_poll=call.is_poll)

    def close(self) -> None:
        """Stop the holder's background work."""
        if self._service is not None:
            self._service.close()

    def _is_served_here(self, holder: str) -> bool:
        return holder == self.local or holder.startswith(INSTANCE_PREFIX)

    def _submit[T](
        self, holder: str, seconds: float, work: Callable[[HolderService], T], *, is_poll: bool = False
    ) -> Future[T]:
        deadline = time.monotonic() + seconds
        pool = "instances" if holder != self.local else "polls" if is_poll else "reads"
        future: Future[T] = Future()
        future.set_running_or_notify_cancel()

        def run() -> None:
            try:
                if time.monotonic() > deadline:
                    raise DeadlineError(f"shard holder {holder} was too busy to answer in time")
                future.set_result(work(self._opened()))
            except Exception as error:
                future.set_exception(told_of(error))
            finally:
                with self._lock:
                    self._under_way -= 1

        with self._lock:
            if self._under_way >= CALLS_MAX:
                future.set_exception(too_many_calls())
                return future
            self._under_way += 1
            self.served += 1
            if pool not in self._pools:
                self._pools[pool] = ThreadPoolExecutor(THREADS, f"holder-{pool}")
            self._pools[pool].submit(run)
        return future

    def _opened(self) -> HolderService:
        with self._opening:
            if self._service is None:
                from query.shards.holding.service import HolderService

                begin = self._begin
                self._service = HolderService(self._access, Path(begin.shards), begin.shards_key, begin.node)
                self.local_file = self._service.file
            return self._service


def _encoded(message: object) -> bytes:
    """Encode a message, and refuse one that would break the channel."""
    written, limit = HOLDER.encode(message), HOLDER.limits.total_bytes_max
    if len(written) > limit:
        what = f"a message of {len(written)} bytes to or from a shard holder is too large"
        raise ExhaustedError(what, why=f"the limit is {limit} bytes", code="limit.decoder")
    return written
