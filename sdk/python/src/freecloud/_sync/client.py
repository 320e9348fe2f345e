# Generated from freecloud/_async/client.py by `make docs`. Do not edit.
"""The client of one mesh."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Self, cast

from freecloud._addresses import resolve
from freecloud._request import Request
from freecloud._sync.apps import Apps
from freecloud._sync.database import Database
from freecloud._sync.resources import Domains, EventLog, Nodes, Secrets, Volumes
from freecloud._sync.responses import Response
from freecloud._sync.session import Session
from freecloud._sync.storage import Storage
from freecloud.documents.status import Status


class Client:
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
        self._session = session = Session(*resolve(nodes, token, home), timeout, retry_for)
        self.apps = Apps(session)
        self.db = Database(session)
        self.storage = Storage(session)
        self.secrets = Secrets(session)
        self.domains = Domains(session)
        self.volumes = Volumes(session)
        self.nodes = Nodes(session)
        self.events = EventLog(session)

    def __repr__(self) -> str:
        return f"<freecloud.{type(self).__name__} of {', '.join(map(str, self._session.addresses))}>"

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *details: object) -> None:
        self.close()

    def close(self) -> None:
        self._session.close()

    def status(self) -> Status:
        return cast("Status", self._session.get("/v1/status"))

    def request(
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
        return self._session.fetch(request, Response.whole)
