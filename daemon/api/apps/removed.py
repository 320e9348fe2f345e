"""Routes that list removed apps with the data that they hold, and delete it. Their code loads at first use."""

from __future__ import annotations

from daemon.api.operations import Call, Operation
from daemon.api.services import Services
from daemon.cluster.leader_wait import change_deadline
from daemon.deploys.removed import PREFIX
from daemon.documents.removed_apps import AppsPurged, RemovedApps
from daemon.web.validation import schema


async def list_removed(call: Call) -> RemovedApps:
    from daemon.deploys.checkpoints.views import restorable_documents
    from daemon.deploys.removed.inventory import take_inventory
    from daemon.deploys.removed.views import listed_documents

    services = call.services
    if services.ledger.leader is not None:  # a list needs no quorum
        await services.ledger.read_barrier(deadline=change_deadline(services))
    name, has_answers = call.request.query_params.get("name"), "deploy" in call.principal.scopes
    return {
        "apps": listed_documents(await take_inventory(services), name, has_answers=has_answers),
        "restorable": [each for each in restorable_documents(services) if name in (None, each["name"], *each["apps"])],
    }


async def purge_removed(call: Call) -> AppsPurged:
    from daemon.deploys.removed.purge import purge

    return await purge(call.services, call.path("name"), dry_run=call.is_set("dry_run"))


def status_warnings(services: Services) -> list[str]:
    if not any(name.startswith(PREFIX) for name in services.ledger.state.secrets):
        return []
    from daemon.deploys.removed.records import damage_warnings

    return damage_warnings(services)


OPERATIONS = (
    Operation(
        "GET",
        "/v1/removed-apps",
        "read",
        "List the removed apps that hold data, or those with this app or project name",
        list_removed,
        RemovedApps,
        query=schema((), name="string"),
    ),
    Operation(
        "DELETE",
        "/v1/removed-apps/{name}",
        "admin",
        "Delete the data, secrets and settings of a removed app or project",
        purge_removed,
        AppsPurged,
        query=schema((), dry_run="boolean"),
    ),
)
