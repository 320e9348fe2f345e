"""The handlers that list, install and update the programs of the catalog."""

from __future__ import annotations

from typing import Any

import trio

from daemon.api.body import json_of
from daemon.api.catalog.routes import CHECK, INSTALL, UPDATE
from daemon.api.deploy_jobs import JobProgress, caller_of
from daemon.api.operations import Call
from daemon.apps.catalog.shipped import files_of, shipped_entry
from daemon.cluster.leader_wait import change_deadline
from daemon.deploys.catalog.requests import CatalogRequest, load_entry
from daemon.deploys.catalog.updates import check_update
from daemon.deploys.catalog.views import catalog_document, entry_document, installation_document, password_document
from daemon.documents.catalog import (
    Catalog,
    CatalogEntry,
    CatalogEntryFiles,
    CatalogLine,
    CatalogUpdate,
    Installation,
    InstallationPassword,
)
from daemon.web.answers import Lines
from daemon.web.validation import strings_of


async def listing(call: Call) -> Catalog:
    return await catalog_document(call.services)


async def show_entry(call: Call) -> CatalogEntryFiles:
    entry = await trio.to_thread.run_sync(shipped_entry, call.path("entry"))
    return {**entry_document(entry), "files": await trio.to_thread.run_sync(files_of, entry.name)}


async def check_entry(call: Call) -> CatalogEntry:
    return entry_document(await load_entry(call.services, _request("", await json_of(call, CHECK))))


async def show_installation(call: Call) -> Installation:
    return await installation_document(call.services, call.path("name"))


async def show_password(call: Call) -> InstallationPassword:
    services = call.services
    if services.ledger.leader is not None:  # the programs also run without a quorum
        await services.ledger.read_barrier(deadline=change_deadline(services))
    return password_document(services, call.path("name"))


async def install(call: Call) -> Lines[CatalogLine]:
    body = await json_of(call, INSTALL)
    request = _request(body.get("name") or "", body)
    return JobProgress(call, await call.services.deploys.install_program(caller_of(call, body), request))


async def plan_update(call: Call) -> CatalogUpdate:
    request = _request(call.path("name"), await json_of(call, UPDATE))
    return (await check_update(call.services, caller_of(call), request, is_plan=True)).plan


async def update(call: Call) -> Lines[CatalogLine]:
    body = await json_of(call, UPDATE)
    request = _request(call.path("name"), body)
    return JobProgress(call, await call.services.deploys.update_program(caller_of(call, body), request))


def _request(name: str, body: dict[str, Any]) -> CatalogRequest:
    answers, reuse_data = strings_of(body, "answers"), bool(body.get("reuse_data"))
    return CatalogRequest(
        name, body.get("entry") or "", body.get("bundle"), answers, reuse_data, strings_of(body, "folders")
    )
