"""Logs a client's session in to the primary of the managed PostgreSQL server, and waits for one during a promotion.

The login uses no thread, so any number of clients can wait for a primary that hangs.
"""

from __future__ import annotations

import secrets
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import replace

import trio

from mesh.http.streams import BROKEN
from query.attached.address import Address, parse_url
from query.attached.client import CHUNK_BYTES, LOGIN_BYTES_MAX
from query.attached.managed import WAIT_S, ManagedServer, Refused, Route, lost_primary, unavailable
from query.attached.readers import reader_of, reader_password
from query.attached.relay import Login, Relay
from query.attached.urls import ARRIVAL_S, InstanceUrls
from query.backend import Notice
from query.catalog.definitions import Instance
from query.errors import SqlError
from query.pgwire import requests
from query.pgwire.client_protocol import ClientProtocol, Failed, LoginPolicy, Ready, ServerNotice
from query.pgwire.framing import FatalError
from query.pgwire.scram import ITERATIONS, NONCE_BYTES, WRONG_PASSWORD

FIRST_LOGIN_S = 5.0
"""A login that takes longer starts again, because another member may be the primary by then. The time doubles."""

AGAIN_S = 0.1
REPLY_S = 0.5
"""The daemon's wait ends this much earlier than the client's, so that the client gets its reason."""

PASSING = ("08006", "57P01", "57P02", "57P03", WRONG_PASSWORD)
"""The errors of a server that stops or starts. The primary's node soon restores a password that a role has changed."""

POLICY = LoginPolicy(iterations_max=ITERATIONS)
"""The password is hashed in the event loop, and a role can change its own verifier to one that takes longer."""


class ManagedRelay(Relay):
    """A session on the managed server. It runs as the database's owner, or with `is_reader` as its read-only role."""

    has_own_limit = True

    def __init__(
        self,
        instance: Instance,
        options: Mapping[str, str],
        on_close: Callable[[Relay], None],
        urls: InstanceUrls,
        server: ManagedServer,
        is_reader: bool = False,
    ) -> None:
        super().__init__(instance, options, on_close)
        self._urls, self._server, self._is_reader = urls, server, is_reader
        self._route: Route | None = None
        self._stalls = server.stalls

    def end_if_committing(self, backends: set[int], why: FatalError) -> None:
        if self._login is not None and self._login.protocol.process in backends:
            self._is_left_running = True
            self.end(why)

    async def close(self) -> None:
        self._server.stalls.discard(self)
        await super().close()

    async def _log_in(self) -> Login:
        failure: SqlError = unavailable("The primary does not answer.")
        limit_s = FIRST_LOGIN_S
        self._server.stalls.add(self)
        with trio.move_on_after(WAIT_S) as waiting:
            address = await self._address()
            if self._is_reader:
                address = replace(address, user=reader_of(address.user), password=reader_password(address.password))
            while (left_s := waiting.deadline - trio.current_time() - REPLY_S) > 0:
                try:
                    self._route = await self._server.connect(self.instance.database, left_s)
                    with trio.move_on_after(limit_s):
                        return await _authenticate(self._route, address, self._startup)
                    failure, limit_s = unavailable("The primary does not answer."), 2 * limit_s
                except SqlError as error:
                    if error.sqlstate == "08006" and (reason := self._server.stalls.reason):
                        error = unavailable(f"The database has a commit that is not replicated: {reason}.", Refused)
                    is_passing = error.sqlstate in PASSING and not isinstance(error, Refused)
                    if not is_passing and not self._drop_role_settings(error):
                        raise FatalError(error.sqlstate, error.what, detail=error.detail, hint=error.hint) from None
                    failure = error if self._route is None else unavailable(f"The last login failed: {error.what}.")
                self._release()
                await trio.sleep(AGAIN_S)
        raise FatalError(failure.sqlstate, failure.what, detail=failure.detail, hint=failure.hint)

    async def _address(self) -> Address:
        for _ in range(round(ARRIVAL_S / AGAIN_S)):
            if self._urls.has(self.instance):
                return parse_url(self._urls.get(self.instance))
            await trio.sleep(AGAIN_S)
        raise unavailable(f'This node has no password for "{self.instance.name}", which may have been dropped.')

    async def _send_cancel(self, login: Login, timeout_s: float) -> None:
        route = await self._server.connect(self.instance.database, timeout_s)
        try:
            with suppress(*BROKEN):
                stream = route.stream()
                await stream.send_all(requests.cancel(login.protocol.process, login.protocol.key))
                await stream.receive_some(1)  # the server closes the connection once it has acted
        finally:
            self._server.release(route)

    def _release(self) -> None:
        route, self._route = self._route, None
        if route is not None:
            self._server.release(route)

    def _lost(self) -> FatalError:
        return lost_primary(self._server.stalls.reason)


async def _authenticate(route: Route, address: Address, settings: dict[str, str]) -> Login:
    nonce = secrets.token_bytes(NONCE_BYTES)
    protocol = ClientProtocol(
        address.user, address.database, settings, password=address.password, nonce=nonce, policy=POLICY
    )
    stream, received_bytes = route.stream(), 0
    notices: list[Notice] = []
    while not isinstance(event := protocol.next_event(), Ready):
        if isinstance(event, Failed):
            raise event.error
        if isinstance(event, ServerNotice):
            notices.append(event.notice)
        elif event is None:
            try:
                if output := protocol.take_output():
                    await stream.send_all(output)
                chunk = await stream.receive_some(CHUNK_BYTES)
            except BROKEN:
                chunk = b""
            if not chunk:
                raise lost_primary()
            if (received_bytes := received_bytes + len(chunk)) > LOGIN_BYTES_MAX:
                raise SqlError("08P01", f"the PostgreSQL server sent over {LOGIN_BYTES_MAX} bytes during the login")
            if route.gate is not None and not route.gate.is_open():  # the client sees settings, notices and errors
                await route.gate.wait()
            protocol.receive(chunk)
    return Login(route.connection, protocol, notices, route.gate)
