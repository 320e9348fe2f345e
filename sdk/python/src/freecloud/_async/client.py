"""The client of one mesh."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Self, cast

from freecloud._addresses import resolve
from freecloud._async.apps import AsyncApps
from freecloud._async.database import AsyncDatabase
from freecloud._async.resources import AsyncDomains, AsyncEventLog, AsyncNodes, AsyncSecrets, AsyncVolumes
from freecloud._async.responses import AsyncResponse
from freecloud._async.session import AsyncSession
from freecloud._async.storage import AsyncStorage
from freecloud._request import Request
from freecloud.documents.status import Status


class AsyncClient:
    """The client of one mesh. It connects with its first request.

    Args:
        nodes: One address, such as https://HOST:6780, or several. The default is FREECLOUD_NODE, or the local node.
        token: An API token. The default is FREECLOUD_TOKEN, or the content of FREECLOUD_TOKEN_FILE.
        home: The state directory of a local node, in place of `nodes`.
        timeout: Seconds to wait for a node's response. Statements, deploys and uploads wait longer.
        retry_for: Seconds for which to repeat a request while nodes refuse it as unavailable.
    """

    def __init__(
        self,
        nodes: str | Sequence[str] | None = None,
        token: str | None = None,
        *,
        home: str | Path | None = None,
        timeout: float = 30.0,
        retry_for: float = 15.0,
    ) -> None:
        self._session = session = AsyncSession(*resolve(nodes, token, home), timeout, retry_for)
        self.apps = AsyncApps(session)
        self.db = AsyncDatabase(session)
        self.storage = AsyncStorage(session)
        self.secrets = AsyncSecrets(session)
        self.domains = AsyncDomains(session)
        self.volumes = AsyncVolumes(session)
        self.nodes = AsyncNodes(session)
        self.events = AsyncEventLog(session)

    def __repr__(self) -> str:
        return f"<freecloud.{type(self).__name__} of {', '.join(map(str, self._session.addresses))}>"

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *details: object) -> None:
        await self.aclose()

    async def aclose(self) -> None:
        await self._session.aclose()

    async def status(self) -> Status:
        return cast("Status", await self._session.get("/v1/status"))

    async def request(
        self,
        method: str,
        path: str,
        *,
        query: Mapping[str, object] | None = None,
        body: Mapping[str, Any] | None = None,
        headers: Mapping[str, str] | None = None,
        timeout: float | None = None,
    ) -> Any:
        """Call any route of the API. Only GET and HEAD are repeated after a failure.

        Returns a dict for JSON, a list of dicts for a stream, and otherwise bytes; at most 64 MiB.
        """
        request = Request(method.upper(), path, query or {}, body, headers or {}, timeout=timeout)
        return await self._session.fetch(request, AsyncResponse.whole)
