"""Sends requests to the first node that works."""

from __future__ import annotations

import os
import socket
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Mapping
from typing import Any

import httpx

from freecloud import _output
from freecloud._addresses import Address
from freecloud._async.responses import AsyncResponse
from freecloud._request import Request, final_error
from freecloud._runtime import async_run_blocking, async_sleep
from freecloud._shared.client import PROOF_BYTES_MAX, PROOF_S, RETRY_PAUSE_S
from freecloud._trust import Token, UnknownCertificate, pinned_context, unchecked_context
from freecloud.errors import (
    FreecloudError,
    LimitError,
    OutcomeUnknownError,
    PinError,
    ProtocolError,
    UnreachableError,
    UsageError,
)

_KEEPALIVE = [(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)] + [
    (socket.IPPROTO_TCP, getattr(socket, name), value)
    for name, value in (("TCP_KEEPIDLE", 15), ("TCP_KEEPALIVE", 15), ("TCP_KEEPINTVL", 5), ("TCP_KEEPCNT", 3))
    if hasattr(socket, name)
]
"""Detects within 30 seconds that the machine behind a silent stream is gone."""


class AsyncSession:
    """The connections of one client. It stays with a node until that node fails."""

    def __init__(self, addresses: list[Address], token: Token | None, timeout: float, retry_for: float) -> None:
        if not timeout > 0 or not retry_for >= 0:
            raise UsageError("timeout must be positive, and retry_for cannot be negative")
        self.addresses, self._current = addresses, addresses[0]
        self._token, self._timeout, self._retry_for = token, timeout, retry_for
        self._pool = os.getpid(), self._new_transport()

    def _new_transport(self) -> httpx.AsyncHTTPTransport:
        if self._token is None:
            return httpx.AsyncHTTPTransport(uds=self.addresses[0].socket_path, verify=False)
        return httpx.AsyncHTTPTransport(verify=pinned_context(self._token), socket_options=_KEEPALIVE)

    @property
    def _transport(self) -> httpx.AsyncHTTPTransport:
        """The connections of this process. After a fork, those of the parent would mix up the responses of both."""
        if self._pool[0] != os.getpid():
            self._pool = os.getpid(), self._new_transport()
        return self._pool[1]

    async def aclose(self) -> None:
        await self._transport.aclose()

    async def get(self, path: str, **query: object) -> Any:
        return await self.call(Request("GET", path, query))

    async def post(self, path: str, body: Mapping[str, Any], *, repeatable: bool = False) -> Any:
        return await self.call(Request("POST", path, body=body, repeatable=repeatable))

    async def call(self, request: Request) -> Any:
        return await self.fetch(request, AsyncResponse.document)

    async def fetch[T](self, request: Request, read: Callable[[AsyncResponse], Awaitable[T]]) -> T:
        """Send a request, and return what `read` makes of the whole response."""

        async def read_and_close(response: AsyncResponse) -> T:
            async with response:
                return await read(response)

        return await self.open(request, read_and_close)

    async def open[T](self, request: Request, begin: Callable[[AsyncResponse], Awaitable[T]]) -> T:
        """Send a request, and pass the open response to `begin`. If that fails, another node may be tried."""
        deadline = time.monotonic() + self._retry_for
        while True:
            failures: dict[Address, FreecloudError] = {}
            first = self.addresses.index(self._current)
            for address in [request.only] if request.only else self.addresses[first:] + self.addresses[:first]:
                try:
                    response = await self._send(request, address)
                    self._note(response)
                    return await _begin(response, begin)
                except FreecloudError as error:
                    if isinstance(error, OutcomeUnknownError):
                        self.avoid(address)
                    if not request.may_move_on(error):
                        raise
                    failures[address] = error
            # A node that responds but cannot serve may be waiting for an election.
            if time.monotonic() >= deadline or not any(error.problem for error in failures.values()):
                raise final_error(failures)
            await async_sleep(RETRY_PAUSE_S)

    def avoid(self, address: Address) -> None:
        """Try this node last, because it has just failed."""
        self._current = self.addresses[(self.addresses.index(address) + 1) % len(self.addresses)]

    def _note(self, response: AsyncResponse) -> None:
        """Stay with a node that responds, unless it has lost the rest of the mesh."""
        self._current = response.address
        if age := response.raw.headers.get("Freecloud-No-Quorum-For"):
            _output.warn(f"{response.address} has had no quorum for {age} s, so its response may be out of date")
            self.avoid(response.address)

    async def _send(self, request: Request, address: Address) -> AsyncResponse:
        try:
            return await self._send_once(request, address)
        except UnknownCertificate:
            await self._fetch_proof(address)
        try:
            return await self._send_once(request, address)
        except UnknownCertificate:
            raise _wrong_pin(address) from None

    async def _send_once(self, request: Request, address: Address) -> AsyncResponse:
        headers = {} if self._token is None else {"Authorization": self._token.authorization}
        content = None
        if request.content is not None:
            size, chunks = request.content()
            content = _pull(chunks)
            headers |= {} if size is None else {"Content-Length": str(size)}
        try:
            raw = await self._transport.handle_async_request(request.build(address, headers, content, self._timeout))
        except httpx.TransportError as error:
            raise request.lost(address, error) from None  # its text may quote a header
        return AsyncResponse(request, address, raw)

    async def _fetch_proof(self, address: Address) -> None:
        """Ask a node to prove its certificate, without the token and on a connection that serves nothing else."""
        assert self._token is not None
        request = Request("GET", f"/v1/certificate-proofs/{self._token.id}", timeout=min(PROOF_S, self._timeout))
        async with httpx.AsyncHTTPTransport(verify=unchecked_context()) as transport:
            try:
                raw = await transport.handle_async_request(request.build(address, {}, None, self._timeout))
            except httpx.TransportError as error:
                raise request.lost(address, error) from error
            certificate = raw.extensions["network_stream"].get_extra_info("ssl_object").getpeercert(True)
            try:
                async with AsyncResponse(request, address, raw) as response:
                    proof = (await response.document(PROOF_BYTES_MAX)).get("proof")
            except (ProtocolError, LimitError) as error:
                raise _wrong_pin(address) from error
            except FreecloudError as error:
                raise UnreachableError(f"cannot reach {address}", why=error.cause) from error
        if not self._token.accept_proof(certificate, proof):
            raise _wrong_pin(address)


async def _begin[T](response: AsyncResponse, begin: Callable[[AsyncResponse], Awaitable[T]]) -> T:
    try:
        if not response.raw.is_success:
            raise await response.error()
        return await begin(response)
    except BaseException:
        await response.aclose()
        raise


async def _pull(chunks: Iterator[bytes]) -> AsyncIterator[bytes]:
    while (chunk := await async_run_blocking(lambda: next(chunks, None))) is not None:
        yield chunk


def _wrong_pin(address: Address) -> PinError:
    return PinError(
        f"cannot trust {address}",
        why="its certificate does not match the token, and it gave no proof that it knows the token",
        hint="check the address, and that the token is of this mesh and has not been revoked",
    )
