"""Serves one restic repository on a loopback port while one job runs.

A job sees only its own repository, needs no access key, and can be fenced at each write. Lock files stay in memory,
because the cluster state already gives a repository one writer, and a stored lock would outlive a killed job.

Source: restic's reference, "REST Backend", API version 2.
"""

from __future__ import annotations

import base64
import hashlib
import hmac
import json
import re
import secrets
from collections.abc import AsyncGenerator, AsyncIterable, AsyncIterator, Awaitable, Callable, Iterator
from contextlib import aclosing, asynccontextmanager, contextmanager
from typing import Protocol

import trio

from mesh.errors import (
    DamagedError,
    ExhaustedError,
    FailedError,
    FreecloudError,
    Kind,
    MissingError,
    OutcomeUnknown,
    RefusedError,
)
from mesh.http.connection import DISCONNECT_ERRORS
from mesh.http.exchange import Exchange
from mesh.http.limits import KIB, MIB, HttpLimits
from mesh.http.messages import HttpRefused, PeerGone
from mesh.http.server import HttpServer
from mesh.http.streams import BROKEN
from scheduler.volumes.repository import Repository
from storage.objects.conditions import range_of

CONFIG = "config"

FILE_BYTES_MAX = 256 * MIB
"""Twice restic's largest pack size."""

LOCK_BYTES_MAX = 16 * KIB
LOCKS_MAX = 64

RETRY_S = 20.0
"""The time limit of restic's retries while the store is unavailable. By itself it would go on for 15 minutes."""

RETRIED_MAX = 64
"""Requests that may be waiting for a retry. restic has five connections."""

LIMITS = HttpLimits(
    request_line_bytes_max=KIB,
    head_bytes_max=4 * KIB,
    body_bytes_max=2**62,  # `_Handler._body` has the limits, so that exceeding one ends the job
    body_read_bytes=MIB,
    body_idle_s=120.0,
    connections_max=64,
)

_FOLDERS = "(data|index|keys|locks|snapshots)"
_FOLDER_PATH = re.compile(f"/{_FOLDERS}/")
_FILE_PATH = re.compile(f"/({CONFIG}|{_FOLDERS}/[0-9a-f]{{64}})")
_LISTING = (b"content-type", b"application/vnd.x.restic.rest.v2")

CheckWrite = Callable[[], Awaitable[None]]
Emit = Callable[[bytes], Awaitable[None]]
Listing = AsyncGenerator[list[tuple[str, int]]]
"""Pages of file names and sizes."""


class RepositoryStore(Protocol):
    """The files of one repository. A path is `config` or `FOLDER/NAME`. Every method may raise FreecloudError."""

    async def size(self, path: str) -> int | None:
        """Return the size of a file in bytes, or None if it does not exist."""

    async def read(self, path: str, first: int, end: int, emit: Emit) -> None:
        """Pass `emit` the bytes from `first` to before `end` of a file that `size` has found."""

    async def write(self, path: str, chunks: AsyncIterable[bytes], size_bytes: int) -> None:
        """Store a file whole, or not at all if `chunks` raises. `size_bytes` is 0 if it is unknown."""

    async def delete(self, path: str) -> None:
        """Delete a file if it exists."""

    def pages(self, folder: str) -> Listing:
        """List the files of a folder."""


@asynccontextmanager
async def serve_repository(
    store: RepositoryStore, *, check_write: CheckWrite | None = None
) -> AsyncIterator[Repository]:
    """Serve a repository during the block. If the store fails permanently, cancel the block and raise that error.

    Args:
        check_write: Awaited before each write and delete, and again before a write is committed. It raises
            FreecloudError to refuse. Without it the repository is read-only.
    """
    exists = await store.size(CONFIG) is not None
    credentials = f"restic:{secrets.token_hex(24)}"
    handler = _Handler(store, check_write, credentials)
    try:
        listeners = await trio.open_tcp_listeners(0, host="127.0.0.1")
    except OSError as error:
        raise FailedError("cannot open a loopback port for restic", why=error.strerror or str(error)) from None
    port = listeners[0].socket.getsockname()[1]
    raised: Exception | None = None
    with listeners[0].socket:
        async with trio.open_nursery() as nursery:
            await nursery.start(HttpServer(handler.handle, LIMITS).run, listeners)
            try:
                with handler.job:
                    yield Repository(f"rest:http://{credentials}@127.0.0.1:{port}/", port, exists)
            except Exception as error:  # raised below, where the nursery does not wrap it in a group
                raised = error
            nursery.cancel_scope.cancel()
    if (failure := handler.failure or raised) is not None:
        raise failure


class _Locks:
    """A `RepositoryStore` in memory, for restic's lock files."""

    def __init__(self) -> None:
        self._files: dict[str, bytes] = {}

    async def size(self, path: str) -> int | None:
        return len(self._files[path]) if path in self._files else None

    async def read(self, path: str, first: int, end: int, emit: Emit) -> None:
        await emit(self._files[path][first:end])

    async def write(self, path: str, chunks: AsyncIterable[bytes], size_bytes: int) -> None:
        content = b"".join([chunk async for chunk in chunks])
        if len(self._files) >= LOCKS_MAX:
            raise FailedError(f"restic created more than {LOCKS_MAX} locks in one job")
        self._files[path] = content

    async def delete(self, path: str) -> None:
        self._files.pop(path, None)

    async def pages(self, folder: str) -> Listing:
        yield [(path.removeprefix("locks/"), len(content)) for path, content in self._files.items()]


class _Handler:
    """Answers the requests of one job, and cancels `job` at the first failure that a retry cannot fix."""

    def __init__(self, store: RepositoryStore, check_write: CheckWrite | None, credentials: str) -> None:
        self._store = store
        self._locks = _Locks()
        self._check_write = check_write
        self._authorization = b"Basic " + base64.b64encode(credentials.encode())
        self._failing_since: dict[tuple[str, bytes], float] = {}
        self.job = trio.CancelScope()
        self.failure: Exception | None = None

    async def handle(self, exchange: Exchange) -> None:
        request = exchange.request
        if not hmac.compare_digest(request.header(b"authorization") or b"", self._authorization):
            raise HttpRefused("wrong password", status=401)
        if self.failure is not None:
            raise HttpRefused("the job has failed", status=403)
        attempt, began = (request.method, request.path), trio.current_time()
        try:
            await self._route(exchange)
        except Exception as raised:
            error = _first_leaf(raised)
            if isinstance(error, (HttpRefused, *DISCONNECT_ERRORS)):
                raise error from None
            is_final = not self._may_retry(attempt, began, error)
            if is_final:
                self.failure = self.failure or error
                self.job.cancel()
            if exchange.started:
                raise PeerGone("the response was broken off") from None
            raise HttpRefused("the store failed", status=403 if is_final else 503) from None
        self._failing_since.pop(attempt, None)

    def _may_retry(self, attempt: tuple[str, bytes], began: float, error: Exception) -> bool:
        if not isinstance(error, FreecloudError) or error.kind is not Kind.UNAVAILABLE:
            return False
        if isinstance(error, OutcomeUnknown) and attempt[0] == "DELETE":
            return False  # restic may write the file again, and the delete could take effect after that
        since = self._failing_since.setdefault(attempt, began)
        return trio.current_time() - since < RETRY_S and len(self._failing_since) <= RETRIED_MAX

    async def _route(self, exchange: Exchange) -> None:
        method, target = exchange.request.method, exchange.request.path.decode()
        store: RepositoryStore = self._locks if target.startswith("/locks/") else self._store
        if method == "POST" and exchange.request.target == b"/?create=true":
            await self._create()
        elif method == "GET" and (found := _FOLDER_PATH.fullmatch(target)):
            await _send_listing(exchange, store.pages(found[1]))
        elif not (found := _FILE_PATH.fullmatch(target)):
            raise HttpRefused("a restic repository has no such path", status=404)
        elif method in ("GET", "HEAD"):
            await _send_file(exchange, store, found[1])
        elif method == "POST":
            await self._check(store)
            if found[1] == CONFIG and await store.size(CONFIG) is not None:
                raise RefusedError("cannot create the snapshot repository", why="it exists already")
            await store.write(found[1], self._body(exchange, store, found[1]), exchange.request.content_length)
        elif method == "DELETE":
            await self._check(store)
            await store.delete(found[1])
        else:
            raise HttpRefused("this method is not supported", status=405)
        if not exchange.started:
            await exchange.respond(200, ())

    async def _check(self, store: RepositoryStore) -> None:
        if store is self._locks:
            return
        if self._check_write is None:
            raise RefusedError("cannot write to the snapshot repository", why="this job opened it read-only")
        await self._check_write()

    async def _create(self) -> None:
        """Delete the key that an interrupted `restic init` left, because restic would refuse to start again."""
        await self._check(self._store)
        if await self._store.size(CONFIG) is not None:
            return
        async with aclosing(self._store.pages("snapshots")) as pages:
            async for page in pages:
                if page:
                    raise DamagedError("the snapshot repository is damaged", why="it has snapshots but no config file")
        for name in [name async for page in self._store.pages("keys") for name, _ in page]:
            await self._check(self._store)
            await self._store.delete(f"keys/{name}")

    async def _body(self, exchange: Exchange, store: RepositoryStore, path: str) -> AsyncIterator[bytes]:
        """Yield the request body, and raise instead of ending if the file must not be stored."""
        bytes_max = LOCK_BYTES_MAX if store is self._locks else FILE_BYTES_MAX
        digest, size_bytes = hashlib.sha256(), 0
        while chunk := await _receive(exchange):
            size_bytes += len(chunk)
            if max(size_bytes, exchange.request.content_length) > bytes_max:
                raise ExhaustedError(f"restic sent a file of more than {bytes_max} bytes")
            digest.update(chunk)
            yield chunk
        if path != CONFIG and not path.endswith(digest.hexdigest()):
            raise DamagedError("restic sent a damaged file", why=f"the SHA-256 of {path} does not match its name")
        await self._check(store)


@contextmanager
def _client_errors() -> Iterator[None]:
    """Raise a disconnect as HttpRefused. The store would report an OSError as its own failure, which ends the job."""
    try:
        yield
    except (PeerGone, *BROKEN):
        raise HttpRefused("the client disconnected") from None


async def _receive(exchange: Exchange) -> bytes:
    with _client_errors():
        return await exchange.receive()


async def _send_file(exchange: Exchange, store: RepositoryStore, path: str) -> None:
    size_bytes = await store.size(path)
    if size_bytes is None:
        await exchange.respond(404, ())
        return
    wanted = range_of((exchange.request.header(b"range") or b"").decode("latin-1"), size_bytes)
    first, end = wanted or (0, size_bytes)
    if wanted and first == end:
        await exchange.respond(416, [(b"content-range", b"bytes */%d" % size_bytes)])
        return
    headers = [(b"content-type", b"application/octet-stream"), (b"content-length", b"%d" % (end - first))]
    if wanted:
        headers.append((b"content-range", b"bytes %d-%d/%d" % (first, end - 1, size_bytes)))

    async def emit(chunk: bytes) -> None:
        with _client_errors():
            await (exchange.send(chunk) if exchange.started else exchange.start(206 if wanted else 200, headers, chunk))

    if exchange.request.method == "GET":
        try:
            await store.read(path, first, end, emit)
        except MissingError:  # another job has pruned it since `size`
            raise HttpRefused("the file was deleted", status=404) from None
    if not exchange.started:
        await emit(b"")
    await exchange.finish()


async def _send_listing(exchange: Exchange, pages: Listing) -> None:
    async with aclosing(pages):
        async for page in pages:
            if entries := ",".join(json.dumps({"name": name, "size": size}) for name, size in page).encode():
                if exchange.started:
                    await exchange.send(b"," + entries)
                else:
                    await exchange.start(200, [_LISTING], b"[" + entries)
    await (exchange.finish(b"]") if exchange.started else exchange.respond(200, [_LISTING], b"[]"))


def _first_leaf(error: Exception) -> Exception:
    while isinstance(error, ExceptionGroup):
        error = error.exceptions[0]
    return error
