"""Secrets, domains, volumes, nodes and events."""

from __future__ import annotations

import builtins
from collections.abc import Callable, Mapping
from typing import cast

from freecloud import _output
from freecloud._addresses import route
from freecloud._async.responses import AsyncResponse
from freecloud._async.session import AsyncSession
from freecloud._async.streams import AsyncEvents, opened, run_operation
from freecloud._request import OPERATION_S, Request
from freecloud.documents.credentials import AppSecret, Secret, SecretChanged
from freecloud.documents.domains import Domain, DomainRemoved
from freecloud.documents.nodes import Node
from freecloud.documents.system import Event
from freecloud.documents.volumes import Volume, VolumeProgress, VolumeSnapshot
from freecloud.errors import UsageError

OnVolumeProgress = Callable[[VolumeProgress], object]


class _Resource:
    def __init__(self, session: AsyncSession) -> None:
        self._session = session


class AsyncSecrets(_Resource):
    """The secrets of the mesh, or with `app` those of one app. The API never returns a value."""

    async def list(self, *, app: str | None = None) -> builtins.list[Secret | AppSecret]:
        found = await self._session.get("/v1/secrets")
        return [*found["secrets"]] if app is None else [each for each in found["app_secrets"] if each["app"] == app]

    async def set(self, name: str, value: str, *, app: str | None = None) -> None:
        if app is None:
            await self._session.call(Request("PUT", route("/v1/secrets/{}", name), body={"value": value}))
            return
        changed = await self._session.post(route("/v1/apps/{}/secrets", app), {"values": {name: value}})
        if name not in changed["stored"]:
            raise UsageError(f"cannot set the secret {name} of {app}", why="; ".join(changed["warnings"]))
        for warning in changed["warnings"]:
            _output.warn(warning)

    async def remove(self, name: str, *, app: str | None = None) -> SecretChanged:
        path = route("/v1/secrets/{}", name) if app is None else route("/v1/apps/{}/secrets/{}", app, name)
        return cast("SecretChanged", await self._session.call(Request("DELETE", path)))


class AsyncDomains(_Resource):
    """The custom domains of apps."""

    async def list(self, *, app: str | None = None) -> builtins.list[Domain]:
        return cast("list[Domain]", (await self._session.get("/v1/domains", app=app))["domains"])

    async def add(self, name: str, *, app: str) -> Domain:
        return cast("Domain", await self._session.post("/v1/domains", {"name": name, "app": app}))

    async def remove(self, name: str) -> DomainRemoved:
        return cast("DomainRemoved", await self._session.call(Request("DELETE", route("/v1/domains/{}", name))))


class AsyncVolumes(_Resource):
    """The volumes of apps, and their snapshots."""

    async def list(self, *, app: str | None = None) -> builtins.list[Volume]:
        return cast("list[Volume]", (await self._session.get("/v1/volumes", app=app))["volumes"])

    async def snapshots(self, app: str) -> builtins.list[VolumeSnapshot]:
        found = await self._session.get(route("/v1/volumes/{}/snapshots", app))
        return cast("list[VolumeSnapshot]", found["snapshots"])

    async def snapshot(self, app: str, *, on_progress: OnVolumeProgress | None = None) -> VolumeProgress:
        """Take a snapshot of an app's volumes. The result has its number in `snapshot`."""
        return await self._run(route("/v1/volumes/{}/snapshots", app), {}, on_progress)

    async def restore(
        self, app: str, snapshot: int, *, volume: str | None = None, on_progress: OnVolumeProgress | None = None
    ) -> VolumeProgress:
        """Replace the content of an app's volumes, or of one, with that of a snapshot."""
        body = {"snapshot": snapshot, "volume": volume}
        return await self._run(route("/v1/volumes/{}/restore", app), body, on_progress)

    async def _run(self, path: str, body: Mapping[str, object], on_progress: OnVolumeProgress | None) -> VolumeProgress:
        request = Request("POST", path, body=body, timeout=OPERATION_S)
        last = await run_operation(self._session, request, on_progress, lambda line: line["phase"] == "done")
        return cast("VolumeProgress", last)


class AsyncNodes(_Resource):
    """The nodes of the mesh."""

    async def list(self) -> builtins.list[Node]:
        return cast("list[Node]", (await self._session.get("/v1/nodes"))["nodes"])

    async def get(self, name: str) -> Node:
        return cast("Node", await self._session.get(route("/v1/nodes/{}", name)))


class AsyncEventLog(_Resource):
    """The events that the node in use has recorded."""

    async def list(self) -> builtins.list[Event]:
        return cast("list[Event]", await self._session.fetch(Request("GET", "/v1/events"), AsyncResponse.whole))

    async def follow(self) -> AsyncEvents:
        """Stream the recent events and all later ones, at another node if this one fails."""
        request = Request("GET", "/v1/events", {"follow": True}, timeout=float("inf"))
        return AsyncEvents(self._session, await self._session.open(request, opened))
