"""Shows, pauses, resumes and ends the following of a branch."""

from __future__ import annotations

import secrets
from dataclasses import replace

from daemon.api.body import json_of
from daemon.api.git.routes import CHANGE, HOOKS
from daemon.api.git.webhooks import SIGNING_TOKEN
from daemon.api.operations import Call
from daemon.api.services import Services
from daemon.apps.domains.ownership import hooks_domain
from daemon.apps.git import following
from daemon.apps.git.credentials import read_credential, stored_scopes
from daemon.apps.git.follow_store import (
    change_follow,
    current_problem,
    mesh_id_of,
    not_following,
    read_follow,
    remove_follow,
)
from daemon.apps.git.following import POLL_S_MAX, POLL_S_MIN, Attempt, Follow
from daemon.apps.git.service import followed_apps
from daemon.base.clock import when
from daemon.documents.git import CommitAttempt, FollowedBranch, GitCredential, GitOverview, Unfollowed
from daemon.web.auth import recorded_maker
from mesh.errors import UsageError


def check_poll(poll_s: int | None) -> None:
    if poll_s is not None and not POLL_S_MIN <= poll_s <= POLL_S_MAX:
        raise UsageError(f"cannot check a branch every {poll_s} s", why=f"the range is {POLL_S_MIN} s to one day")


async def list_all(call: Call) -> GitOverview:
    services = call.services
    return {
        "follows": [follow_document(services, app) for app in sorted(followed_apps(services.ledger.state))],
        "credentials": [credential_document(services, scope) for scope in stored_scopes(services)],
    }


async def show(call: Call) -> FollowedBranch:
    origin = ""
    if "deploy" in call.principal.scopes:
        domain = hooks_domain(call.services.ledger.state)
        origin = call.services.domains.url(domain).rstrip("/") if domain else call.auth.origins.for_link(call.request)
    return follow_document(call.services, call.path("name"), webhook_origin=origin)


async def change(call: Call) -> FollowedBranch:
    wanted, services = await json_of(call, CHANGE), call.services
    check_poll(wanted.get("poll_s"))
    if (token := wanted.get("signing_token")) is not None and not SIGNING_TOKEN.fullmatch(token):
        raise UsageError("invalid signing token", why="GitLab's are whsec_ followed by 44 characters of base64")

    def changed(follow: Follow) -> Follow:
        if wanted.get("paused"):
            follow = following.paused(follow, follow.paused or "on request")
        elif wanted.get("paused") is not None:
            follow = replace(following.resumed(follow, mesh_id_of(services)), maker=recorded_maker(call.principal))
        key = secrets.token_hex(24) if wanted.get("new_webhook_secret") else follow.webhook_key
        return replace(follow, poll_s=wanted.get("poll_s") or follow.poll_s, webhook_key=token or key)

    await change_follow(services, call.path("name"), changed)
    return await show(call)


async def unfollow(call: Call) -> Unfollowed:
    if not await remove_follow(call.services, call.path("name")):
        raise not_following(call.path("name"))
    return {"app": call.path("name")}


def follow_document(services: Services, app: str, *, webhook_origin: str = "") -> FollowedBranch:
    """Describe an app's branch. The webhook, with its secret, is included only if its origin is given."""
    if app not in services.ledger.state.apps or (follow := read_follow(services, app)) is None:
        raise not_following(app)
    document: FollowedBranch = {
        "app": app,
        "url": follow.source.url,
        "branch": follow.source.ref,
        "path": follow.source.path,
        "poll_s": follow.poll_s,
        "paused": following.why_paused(follow, mesh_id_of(services)) or None,
        "problem": current_problem(services, app) or None,
        "last": _attempt_document(follow.attempt) if follow.attempt else None,
        "last_webhook_at": when(follow.webhook_ms) if follow.webhook_ms else None,
    }
    if follow.source.process:
        document["process"] = follow.source.process
    if follow.source.dockerfile is not None:
        document["dockerfile"] = follow.source.dockerfile
    if webhook_origin:
        document["webhook"] = {"url": f"{webhook_origin}{HOOKS}git/{app}", "secret": follow.webhook_key}
    return document


def _attempt_document(attempt: Attempt) -> CommitAttempt:
    return {
        "commit": attempt.commit,
        "state": attempt.state,
        "at": when(attempt.at_ms),
        "release": attempt.release or None,
        "message": attempt.message,
        "log": list(attempt.log),
    }


def credential_document(services: Services, scope: str) -> GitCredential:
    credential = read_credential(services, scope)
    key = credential.public_key if credential else ""
    updated_at = when(stored_scopes(services).get(scope, 0))
    return {"url": scope, "kind": "key" if key else "token", "public_key": key or None, "updated_at": updated_at}
