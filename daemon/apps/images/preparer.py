"""Serves other nodes' requests to pull, build or load an image. It loads the code for each at first use."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import aclosing

import trio

from daemon.apps.images.messages import (
    ARCHIVE_TUNNEL,
    CHECK_LOGIN,
    PREPARE,
    CheckLogin,
    ImageProgress,
    LoginChecked,
    PrepareImage,
)
from daemon.apps.images.service import ImageService
from daemon.secrets.registry_logins import Login
from mesh.names import Role
from mesh.rpc.server import Caller, RpcServer
from mesh.rpc.tunnel import Tunnel
from scheduler.bundles.bundles import BundleStore
from scheduler.bundles.transfer import BundleExchange

TRANSFERS_MAX = 3
"""Pulls and archives at a time on one node. Others wait."""


class ImagePreparer:
    """Prepares images with this node's tools, for a deploy through any node."""

    def __init__(self, images: ImageService, bundles: BundleStore, exchange: BundleExchange) -> None:
        self.images = images
        self.bundles = bundles
        self.exchange = exchange
        self.transfers = trio.Semaphore(TRANSFERS_MAX)

    def register(self, server: RpcServer) -> None:
        server.register(PREPARE, self._prepare)
        server.register(CHECK_LOGIN, self._check_login)
        server.register_tunnel(ARCHIVE_TUNNEL, Role.TRUSTED, self._load_archive)

    async def _prepare(self, caller: Caller, request: PrepareImage) -> AsyncIterator[ImageProgress]:
        from daemon.apps.images.preparing import prepare

        async with aclosing(prepare(self, caller.node_id, request)) as messages:
            async for message in messages:
                yield message

    async def _check_login(self, caller: Caller, request: CheckLogin) -> LoginChecked:
        from daemon.apps.images.registry_access import check_login

        return LoginChecked(await check_login(self.images, request.host, Login(request.username, request.password)))

    async def _load_archive(self, caller: Caller, header: bytes, tunnel: Tunnel) -> None:
        from daemon.apps.images.preparing import serve_archive

        await serve_archive(self, tunnel)
