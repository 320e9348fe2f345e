"""The handler that starts a deploy from a Git repository."""

from __future__ import annotations

from daemon.api.body import json_of
from daemon.api.deploy_jobs import JobProgress, caller_of, front_page_in
from daemon.api.git.follows import check_poll
from daemon.api.git.routes import DEPLOY
from daemon.api.operations import Call
from daemon.apps.detection.detect import check_name
from daemon.apps.git.source import GitSource, check_source
from daemon.deploys.git import GitDeployment
from daemon.documents.apps import DeployLine
from daemon.web.answers import Lines
from daemon.web.validation import strings_of
from mesh.errors import UsageError


async def deploy_repository(call: Call) -> Lines[DeployLine]:
    wanted = await json_of(call, DEPLOY)
    ref, path, process = wanted.get("ref") or "", wanted.get("path") or ".", wanted.get("process") or ""
    source = GitSource(wanted["url"], ref, path, process, wanted.get("dockerfile"))
    check_source(source)
    name, own = wanted.get("name") or "", call.principal.apps
    if own and not name:
        if len(own) > 1:
            why = f"{call.principal.name} is for {call.principal.apps_in_words}"
            raise UsageError("cannot tell which app to deploy", why=why, hint="add `--name APP` (API: name)")
        name = own[0]
    if name:
        check_name(name)
    refresh, follow, poll_s = bool(wanted.get("refresh_packages")), bool(wanted.get("follow")), wanted.get("poll_s")
    if poll_s is not None and not follow:
        raise UsageError("field 'poll_s' needs 'follow'")
    check_poll(poll_s)
    secrets, pull = strings_of(wanted, "secrets"), bool(wanted.get("pull"))
    request = GitDeployment(source, name, refresh, follow, poll_s, front_page_in(wanted), secrets, pull)
    return JobProgress(call, await call.services.deploys.deploy_repository(caller_of(call, wanted), request))
