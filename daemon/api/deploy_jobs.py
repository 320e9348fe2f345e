"""Connects a request to the job of its deploy."""

from __future__ import annotations

import re
from collections.abc import Mapping
from functools import partial

from daemon.api.operations import Call
from daemon.deploys.caller import Caller
from daemon.deploys.jobs import DeployJob
from daemon.documents.apps import DeployLine
from daemon.documents.projects import ProjectLine
from daemon.web.answers import Lines
from mesh.errors import UsageError
from mesh.http.asgi import Receive, Scope, Send

JOB_HEADER = "Freecloud-Job"
"""The job's id. A client that chooses it can cancel the deploy even before the response has begun."""

DISCONNECT_HEADER = "Freecloud-On-Disconnect"
"""With the value `cancel`, the job ends when its client disconnects."""


def caller_of(call: Call, request: Mapping[str, object] | None = None) -> Caller:
    """Describe the caller of a deploy, with the consent that the body of its request gives."""
    headers = call.request.headers
    if not re.fullmatch(r"([0-9a-f]{12,32})?", job_id := headers.get(JOB_HEADER, "")):
        raise UsageError(f"invalid header {JOB_HEADER}", why="an id has 12 to 32 lowercase hexadecimal digits")
    if headers.get(DISCONNECT_HEADER, "cancel") != "cancel":
        raise UsageError(f"invalid header {DISCONNECT_HEADER}", why="its only value is cancel")
    host = call.request.url.hostname or ""
    may_detach_data = request is not None and bool(request.get("detach_data"))
    return Caller(call.principal, host, partial(call.auth.check_still, call.principal), job_id, may_detach_data)


def front_page_in(request: Mapping[str, object]) -> str | None:
    """Return the `front_page` for `create_release` that a request's field `no_page_check` stands for."""
    return "" if request.get("no_page_check") else None


class JobProgress[Line: DeployLine | ProjectLine](Lines[Line]):
    """A response that streams a job's lines. The checks came before the job, so a mistake is a plain 400."""

    def __init__(self, call: Call, job: DeployJob[Line]) -> None:
        super().__init__(job.follow)
        self.headers[JOB_HEADER] = job.id
        self._call = call
        self._cancel = job.cancel
        if call.audit is not None:
            call.audit.job = job.result

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        try:
            await super().__call__(scope, receive, send)
        finally:
            if DISCONNECT_HEADER in self._call.request.headers and not self._call.services.is_ending():
                self._cancel("because its client disconnected")
