"""Connects the S3 application to a node: its files, keys, counters and traces."""

from __future__ import annotations

import random
import time
from functools import partial

from daemon.api.services import Services
from daemon.cluster.leader_wait import change_deadline
from daemon.files.capacity import check_room
from daemon.files.s3.keys import KeyLookup, KeyStore
from daemon.web.failures import NAMES_FILES
from mesh.http.asgi import Receive, Scope, Send
from mesh.tracing.sampling import Sampler
from storage.s3.app import SCOPE_ERROR, SCOPE_OPERATION, S3App
from storage.s3.context import S3Context

WRONG_KEY = ("InvalidAccessKeyId", "SignatureDoesNotMatch")


class S3Port:
    """The ASGI application of the port."""

    def __init__(self, services: Services) -> None:
        self._services = services
        self._sampler = Sampler(random.Random())
        keys = KeyLookup(services.ledger, KeyStore(services.ledger, services.keys))
        self._app = S3App(
            S3Context(
                files=services.files,
                versions=services.versions,
                find_key=keys.find,
                refresh_keys=keys.catch_up,
                now_s=time.time,
                deadline=partial(change_deadline, services),
                check_room=self._check_room,
                report=services.refusals.add_error,
                public=services.cdn.directory(),
            )
        )

    async def _check_room(self, size_bytes: int) -> None:
        self._services.headroom.check_addition()
        await check_room(self._services, size_bytes)

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] != "http":
            await send({"type": "websocket.close", "code": 1008})
            return
        exports = self._services.exports
        try:
            if exports.wants("traces"):
                from daemon.files.s3.tracing import serve_traced

                await serve_traced(self._app, self._sampler, exports.add_spans, scope, receive, send)
            else:
                await self._app(scope, receive, send)
        except Exception as error:
            error.add_note(NAMES_FILES)
            raise
        if (refusal := scope.get(SCOPE_ERROR)) is not None:
            if refusal.code in WRONG_KEY:
                self._services.refusals.add("token")
            elif refusal.code == "AccessDenied" and SCOPE_OPERATION in scope:
                self._services.refusals.add("scope")
