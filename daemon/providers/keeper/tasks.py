"""Runs the hosting-provider tasks that the dashboard starts, such as adding a node.

They need the credential vault to be unlocked on this node. They outlive the request, so the page can be reloaded.
"""

from __future__ import annotations

import copy
import os
from functools import partial

import trio

from daemon.base.children import Message
from daemon.base.clock import wall_ms, when
from daemon.cluster.core import NodeCore
from daemon.documents.provider_tasks import ProviderTask, TaskRequest
from daemon.providers.keeper.process import locked, start_child
from daemon.web.problems import problem
from mesh.errors import (
    ConflictError,
    DeadlineError,
    ExhaustedError,
    FailedError,
    FreecloudError,
    MissingError,
    RefusedError,
    UsageError,
)
from scheduler.providers.catalog import find_provider

RUNNING_MAX = 3
KEPT_MAX = 20
LINES_MAX, LINE_CHARS_MAX = 100, 400
REQUEST_CHARS_MAX = 8192
TASK_S_MAX = 45 * 60
REPEAT = "start the task again to finish it"

NODE_FIELDS = ("name", "image", "repo", "ref", "region", "plan", "zone", "labels", "keeper", "accept_cost")
FIELDS = {
    "add-node": ("provider", *NODE_FIELDS),
    "remove-node": ("name",),
    "refresh-node": ("name",),
    "check-login": ("provider",),
    "rotate": ("provider",),
    "logout": ("provider",),
    "allow": ("provider",),
    "remove-site": ("name", "provider"),
}
"""The fields that each action takes. The first one is required."""


def checked_request(body: Message) -> TaskRequest:
    """Check a body that fits the route's schema, and return it without its empty fields."""
    action = body["action"]
    if action not in FIELDS:
        raise UsageError(f"unknown action {action[:40]!r}", hint=f"choose one of {', '.join(FIELDS)}")
    given = {name: value for name, value in body.items() if value and name != "action"}
    if extra := sorted(given.keys() - FIELDS[action]):
        raise UsageError(f"{action} takes no field {extra[0]!r}", why=f"valid fields: {', '.join(FIELDS[action])}")
    if FIELDS[action][0] not in given:
        raise UsageError(f"{action} needs the field {FIELDS[action][0]!r}")
    if len(repr(given)) > REQUEST_CHARS_MAX:
        raise UsageError("the request is too long", why=f"the limit is {REQUEST_CHARS_MAX} characters")
    if "provider" in given:
        given["provider"] = find_provider(given["provider"], "nodes" if action == "add-node" else "").name
    return {"action": action, **given}  # type: ignore[typeddict-item]


class _Task:
    def __init__(self, request: TaskRequest) -> None:
        self.document: ProviderTask = {
            "id": os.urandom(8).hex(),
            "action": request["action"],
            "provider": request.get("provider", ""),
            "name": request.get("name", ""),
            "request": request,
            "state": "running",
            "started_at": when(wall_ms()),
            "ended_at": None,
            "progress": [],
            "question": None,
            "result": None,
            "problem": None,
        }
        self.subject = " ".join(filter(None, (request["action"], self.document["provider"], self.document["name"])))
        self.scope = trio.CancelScope(deadline=trio.current_time() + TASK_S_MAX)
        self.stop_reason: FreecloudError = DeadlineError(
            f"the task took longer than {TASK_S_MAX // 60} minutes", hint=REPEAT
        )
        self.ended = trio.Event()

    def stop(self, reason: FreecloudError) -> None:
        self.stop_reason = reason
        self.scope.cancel()


class Tasks:
    """Starts, tracks and cancels this node's tasks at hosting providers, and remembers the latest finished ones."""

    def __init__(self, core: NodeCore) -> None:
        self._core = core
        self._tasks: dict[str, _Task] = {}  # oldest first

    def documents(self) -> list[ProviderTask]:
        """Return copies, because the live socket compares each list with the previous one."""
        return [copy.deepcopy(task.document) for task in reversed(self._tasks.values())]

    def is_busy(self) -> bool:
        return bool(self._running())

    def document(self, task_id: str) -> ProviderTask:
        return self._find(task_id).document

    def start(self, request: TaskRequest, caller: str) -> ProviderTask:
        if not self._core.vault_key.remaining_s():
            raise locked()
        task, running = _Task(request), self._running()
        if any(each.subject == task.subject for each in running):
            raise ConflictError("the same task is already running", hint="wait for it, or cancel it")
        if len(running) >= RUNNING_MAX:
            why, hint = f"the limit is {RUNNING_MAX}", "wait for one to end"
            raise ExhaustedError("too many provider tasks are running", why=why, hint=hint, code="limit.provider-tasks")
        if len(self._tasks) >= KEPT_MAX:
            del self._tasks[next(key for key, each in self._tasks.items() if each.ended.is_set())]
        self._tasks[task.document["id"]] = task
        self._core.tasks.start("provider task", partial(self._run, task, caller), restarts=False)
        self._core.change_signal.notify()
        return task.document

    async def remove(self, task_id: str) -> ProviderTask:
        """Cancel a running task, or forget one that has ended."""
        task = self._find(task_id)
        if task.ended.is_set():
            del self._tasks[task_id]
            self._core.change_signal.notify()
        else:
            task.stop(FailedError("the task was cancelled", hint=REPEAT, code="task.cancelled"))
            await task.ended.wait()
        return task.document

    async def stop_all(self) -> None:
        """End every task, because the vault was locked."""
        running, hint = self._running(), f"unlock it and {REPEAT}"
        for task in running:
            task.stop(RefusedError("the task was stopped", why="the vault was locked", hint=hint, code="vault.locked"))
        for task in running:
            await task.ended.wait()

    def _running(self) -> list[_Task]:
        return [task for task in self._tasks.values() if not task.ended.is_set()]

    def _find(self, task_id: str) -> _Task:
        if task_id not in self._tasks:
            why = f"a node keeps its last {KEPT_MAX} tasks until it restarts"
            raise MissingError(f"no provider task {task_id[:40]!r}", why=why)
        return self._tasks[task_id]

    async def _run(self, task: _Task, caller: str) -> None:
        document, core = task.document, self._core
        started = f"{_one_line(task.subject)}, started by {caller}"
        try:
            last = await self._follow(task)
        except FreecloudError as error:
            document["state"], document["problem"] = "failed", problem(error)
            core.events.add("provider.task-failed", f"{started}: {_one_line(str(error))}")
        else:
            if "question" in last:
                document["state"], document["question"] = "question", last["question"]
            else:
                document["state"], document["result"] = "done", last["result"]
                core.events.add("provider.task-done", f"{started}: {_one_line(last['result']['summary'])}")
        finally:
            if document["state"] == "running":
                failure = FailedError("the task ended unexpectedly", hint="see `freecloud status`")
                document["state"], document["problem"] = "failed", problem(failure)
            document["ended_at"] = when(wall_ms())
            task.ended.set()
            core.change_signal.notify()

    async def _follow(self, task: _Task) -> Message:
        lines = task.document["progress"]

        def add_line(message: Message) -> None:
            lines.append(_one_line(message["progress"]))
            del lines[:-LINES_MAX]
            self._core.change_signal.notify()

        with task.scope:
            job = {"job": "task", "request": task.document["request"]}
            async with start_child(self._core, job, as_keeper=False) as child:
                return await child.follow(add_line)
        raise task.stop_reason


def _one_line(text: str) -> str:
    return "".join(char if char.isprintable() else " " for char in text[:LINE_CHARS_MAX])
