"""An RPC channel that carries requests for table shards between two processes of a node, in either direction.

SQLite asks for rows from inside a statement, which cannot await. So this channel has a thread of its own and does not
depend on the event loop. The thread starts with the first call.
"""

from __future__ import annotations

import logging
import socket
import threading
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import suppress
from functools import partial
from itertools import count

import trio

from mesh.errors import ExhaustedError, FreecloudError, ProtocolError, UnreachableError
from query.channel.messages import CHANNEL, AskHolder, Decoder, Failure, HolderAnswer, Message, encode, failure_of
from query.errors import told_of
from query.store.refusals import sql_error

logger = logging.getLogger(__name__)

CALLS_MAX = 2048
RECEIVED_BYTES_MAX = 256 * 1024

Serve = Callable[[AskHolder], Future[bytes]]


def failed(error: FreecloudError) -> Future[bytes]:
    """Return a future that has already failed."""
    future: Future[bytes] = Future()
    future.set_exception(error)
    return future


def too_many_calls() -> ExhaustedError:
    return ExhaustedError(
        "too many requests to shard holders are waiting on this node",
        why=f"the limit is {CALLS_MAX}",
        code="limit.calls",
    )


class HolderChannel:
    """One end of the RPC channel for shard requests between two local processes.

    The other end answers every call by its deadline, or disconnects.

    Args:
        end: A connected socket, which the channel closes.
        serve: Starts a call from the other end without blocking; None if the other end makes no calls.
    """

    def __init__(self, end: socket.socket, serve: Serve | None = None) -> None:
        end.setblocking(True)
        self._end = end
        self._serve = serve
        self._numbers = count(1)
        self._waiting: dict[int, Future[bytes]] = {}
        self._lock = threading.Lock()
        self._sending = threading.Lock()
        self._is_started = self._is_closed = False

    async def run(self) -> None:
        """Serve the other end's calls, and hang up when cancelled."""
        try:
            await trio.lowlevel.wait_readable(self._end)
            self._start()
            await trio.sleep_forever()
        finally:
            self.close()

    def call(self, holder: str, request: bytes, seconds: float, is_poll: bool = False) -> Future[bytes]:
        """Send a request. The future cannot be cancelled."""
        future: Future[bytes] = Future()
        future.set_running_or_notify_cancel()
        with self._lock:
            if self._is_closed:
                return failed(_closed())
            if len(self._waiting) >= CALLS_MAX:
                return failed(too_many_calls())
            number = next(self._numbers)
            self._waiting[number] = future
        self._start()
        self._send(AskHolder(number, seconds, holder, request, is_poll))
        return future

    def close(self) -> None:
        """Hang up, and fail the calls that are waiting."""
        with self._lock:
            self._is_closed = True
            waiting, self._waiting = self._waiting, {}
            with suppress(OSError):  # already closed
                self._end.shutdown(socket.SHUT_RDWR)
            if not self._is_started:
                self._end.close()
        for future in waiting.values():
            future.set_exception(_closed())

    def _start(self) -> None:
        with self._lock:
            if not (self._is_started or self._is_closed):
                threading.Thread(target=self._receive, name="holder-channel", daemon=True).start()
                self._is_started = True

    def _send(self, message: Message) -> None:
        written = encode(message)
        with self._sending, suppress(OSError):  # the other end is gone, and `_receive` fails the calls
            self._end.sendall(written)

    def _receive(self) -> None:
        decoder = Decoder[Message](CHANNEL)
        try:
            with suppress(ConnectionResetError):
                while received := self._end.recv(RECEIVED_BYTES_MAX):
                    for message in decoder.feed(received):
                        self._take(message)
        except Exception:
            logger.exception("the channel for calls to shard holders failed")
        finally:
            self.close()
            with self._sending:
                self._end.close()

    def _take(self, message: Message) -> None:
        if isinstance(message, AskHolder) and self._serve is not None:
            self._serve(message).add_done_callback(partial(self._answer, message.number))
            return
        if not isinstance(message, HolderAnswer | Failure):
            raise ProtocolError(f"unexpected message {type(message).__name__} among calls to shard holders")
        with self._lock:
            future = self._waiting.pop(message.number, None)
        if future is None:
            return  # the channel was closed meanwhile
        if isinstance(message, Failure):
            future.set_exception(sql_error(message.error()))
        else:
            future.set_result(message.response)

    def _answer(self, number: int, done: Future[bytes]) -> None:
        try:
            answer: Message = HolderAnswer(number, done.result())
        except Exception as error:
            answer = failure_of(number, told_of(error))
        self._send(answer)


def _closed() -> UnreachableError:
    return UnreachableError("this node's database process is stopping")
