"""Finds out who holds a bearer token, which is an API token or a browser's access token."""

from __future__ import annotations

from collections import ChainMap
from collections.abc import Mapping
from functools import cached_property
from typing import TYPE_CHECKING

import trio

from consensus.ledger.makers import is_revoked, token_of
from consensus.ledger.records import ApiToken
from daemon.api.authentication.origins import Origins
from daemon.api.services import Services
from daemon.web.auth import Principal, Throttle, check_alive, offers_token, principal_of, principal_of_token
from daemon.web.sign_ins import ACCESS_PREFIX, SignIns, is_browser
from mesh.errors import RefusedError
from mesh.http.asgi import Scope
from mesh.loop.clock import boottime

if TYPE_CHECKING:
    from daemon.accounts.gate import Gate


class Authenticator:
    """Authenticates API requests that arrive over TCP by their bearer tokens, and throttles repeated failures."""

    def __init__(self, services: Services) -> None:
        self._services = services
        self._throttle = Throttle(services.config.limits.auth_failures)
        self.origins = Origins(services)
        self.sign_ins = SignIns()
        self.catching_up = trio.Lock()
        """Held while the node asks the leader about a sign-in that it does not know."""

    @cached_property
    def gate(self) -> Gate:
        """The queue and the throttle of password checks."""
        from daemon.accounts.gate import Gate  # only a node at which users sign in needs it

        return Gate()

    async def authenticate(self, header: str, scope: Scope) -> Principal:
        """Return the holder of the token in an Authorization header; raise RefusedError if it is not valid."""
        now_ms = await self._services.leaders_clock.now_ms()
        scheme, _, text = header.partition(" ")
        if text.startswith(ACCESS_PREFIX) and scheme.lower() == "bearer":
            # Never throttled: a browser must get the 401 that makes it renew, whatever others at its address do.
            record = self._browser(self.sign_ins.record_id_of(text.strip(), boottime()) or "", now_ms)
            return principal_of(record)
        try:
            return principal_of_token(header, self._services.ledger.state.tokens, now_ms)
        except RefusedError:
            if offers_token(header):
                self.count_failure(scope, "API tokens")
            raise

    async def check_still(self, principal: Principal) -> None:
        """Raise RefusedError if the caller's API token or sign-in has been revoked or has expired."""
        if not principal.token_id:
            return
        now_ms = await self._services.leaders_clock.now_ms()
        if is_browser(principal.token_id):
            self._browser(principal.token_id, now_ms)
        else:
            check_alive(principal.token_id, self._services.ledger.state.tokens, now_ms)

    def count_failure(self, scope: Scope, what: str) -> None:
        """Count a wrong secret; raise ExhaustedError if its address has sent too many."""
        self._throttle.failed((scope.get("client") or ("", 0))[0], trio.current_time(), what)

    def records(self) -> Mapping[str, ApiToken]:
        """Return the API tokens and sign-ins in the cluster state, and this node's temporary sign-ins."""
        stored, temporary = self._services.ledger.state.tokens, self.sign_ins.temporary
        if not temporary:
            return stored
        for record_id, each in list(temporary.items()):
            # Once it is stored, the cluster state decides, also about its revocation.
            if record_id in stored or is_revoked(token_of(each.record.maker), stored):
                del temporary[record_id]
        return ChainMap({record_id: each.record for record_id, each in temporary.items()}, stored)  # type: ignore[arg-type]

    def _browser(self, record_id: str, now_ms: int) -> ApiToken:
        record = self.records().get(record_id)
        if record is None or now_ms >= record.expires_ms:
            raise RefusedError(
                "the access token is not valid",
                why="it has expired, is for another node, or its sign-in was revoked",
                hint="run `freecloud dashboard` to sign in",
                code="token",
            )
        return record
