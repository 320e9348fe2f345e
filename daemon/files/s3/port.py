"""Connects the S3 application to a node: its files, keys, counters and traces."""

from __future__ import annotations

import random
import time
from collections.abc import Callable
from dataclasses import replace
from functools import partial

from daemon.cluster.core import NodeCore
from daemon.cluster.leader_wait import change_deadline
from daemon.files.capacity import check_room
from daemon.files.cdn.service import Cdn
from daemon.files.s3.keys import KeyLookup, KeyStore
from daemon.files.s3.tracing import serve_traced
from daemon.monitoring.export.service import Exports
from daemon.web.failures import NAMES_FILES
from mesh.http.asgi import Application, Receive, Scope, Send
from mesh.tracing.sampling import Sampler
from storage.chunks.lazy_store import LazyChunkStore
from storage.objects.service import Files
from storage.objects.versions import Versions
from storage.s3.app import SCOPE_ERROR, SCOPE_OPERATION, S3App
from storage.s3.context import S3Context

WRONG_KEY = ("InvalidAccessKeyId", "SignatureDoesNotMatch")


class S3Port:
    """The ASGI application that serves a node's S3-compatible API."""

    def __init__(
        self, core: NodeCore, cdn: Cdn, chunks: LazyChunkStore, exports: Exports, files: Files, versions: Versions
    ) -> None:
        self._core = core
        self._chunks = chunks
        self._exports = exports
        self._files = files
        self._sampler = Sampler(random.Random())
        keys = self._keys = KeyLookup(core.ledger, KeyStore(core.ledger, core.keys))
        self._context = S3Context(
            files=files,
            versions=versions,
            find_key=keys.find,
            refresh_keys=keys.catch_up,
            now_s=time.time,
            deadline=partial(change_deadline, core),
            check_room=self._check_room,
            report=core.refusals.add_error,
            public=cdn.directory(),
            proxy_url=core.config.api.s3_url,
        )
        self._app = S3App(self._context)

    def restricted(self, admits: Callable[[str], bool]) -> Application:
        """Return an application that serves only requests signed with a key whose record `admits` accepts."""
        context = replace(self._context, find_key=partial(self._keys.find_admitted, admits), serves_unsigned=False)
        return partial(self._serve, S3App(context))

    async def _check_room(self, size_bytes: int, bucket: str) -> None:
        self._core.headroom.check_data_addition()
        await check_room(self._core, self._chunks, self._files, size_bytes, bucket)

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        await self._serve(self._app, scope, receive, send)

    async def _serve(self, app: S3App, scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] != "http":
            await send({"type": "websocket.close", "code": 1008})
            return
        exports = self._exports
        try:
            if exports.wants("traces"):
                await serve_traced(app, self._sampler, exports.add_spans, scope, receive, send)
            else:
                await app(scope, receive, send)
        except Exception as error:
            error.add_note(NAMES_FILES)
            raise
        if (refusal := scope.get(SCOPE_ERROR)) is not None:
            if refusal.code in WRONG_KEY:
                self._core.refusals.add("token")
            elif refusal.code == "AccessDenied" and SCOPE_OPERATION in scope:
                self._core.refusals.add("scope")
