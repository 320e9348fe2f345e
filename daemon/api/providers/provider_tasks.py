"""Routes that start, show and cancel tasks at hosting providers, such as adding a node or rotating a token.

This node runs such tasks only while the vault of provider credentials is unlocked on it.
"""

from __future__ import annotations

from daemon.api.body import json_of
from daemon.api.operations import Call, Operation
from daemon.documents.provider_tasks import ProviderTask, ProviderTasks
from daemon.web.validation import schema

TEXTS = ("action", "provider", "name", "image", "repo", "ref", "region", "plan", "zone", "accept_cost")
START = schema(("action",), **dict.fromkeys(TEXTS, "string"), labels="string[]", keeper="boolean")


async def start_task(call: Call) -> ProviderTask:
    from daemon.providers.keeper.tasks import checked_request

    request = checked_request(await json_of(call, START))
    return call.services.keeper.tasks().start(request, call.principal.name)


async def list_tasks(call: Call) -> ProviderTasks:
    return {"tasks": call.services.keeper.tasks().documents()}


async def show_task(call: Call) -> ProviderTask:
    return call.services.keeper.tasks().document(call.path("id"))


async def remove_task(call: Call) -> ProviderTask:
    return await call.services.keeper.tasks().remove(call.path("id"))


TASKS, TASK = "/v1/provider-tasks", "/v1/provider-tasks/{id}"

OPERATIONS = (
    Operation("POST", TASKS, "admin", "Start a task at a provider", start_task, ProviderTask, START),
    Operation("GET", TASKS, "admin", "List this node's latest provider tasks", list_tasks, ProviderTasks),
    Operation("GET", TASK, "admin", "Show a provider task", show_task, ProviderTask),
    Operation("DELETE", TASK, "admin", "Cancel a running task, or dismiss one that ended", remove_task, ProviderTask),
)
