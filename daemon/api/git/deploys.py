"""Deploys a commit of a Git repository, for a client or for a followed branch."""

from __future__ import annotations

import secrets
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import field, replace
from typing import TYPE_CHECKING

from daemon.api.access.app_tokens import for_app, require_own_app
from daemon.api.apps.app_limits import has_left_repository
from daemon.api.apps.deploys import Deployment, deploy, described_commit, first_draft, follow_release, front_page_in
from daemon.api.body import json_of
from daemon.api.git.follows import check_poll, require_git
from daemon.api.git.routes import DEPLOY
from daemon.api.operations import Call
from daemon.apps.detection.detect import check_name
from daemon.apps.git import following
from daemon.apps.git.follow_store import mesh_id_of, put_follow, read_follow
from daemon.apps.git.following import SHORT, Attempt, Follow
from daemon.apps.git.preparing import Prepared, prepare
from daemon.apps.git.source import GitSource, check_source, parse_remote
from daemon.base.clock import wall_ms
from daemon.deploys.steps.rollouts import deploy_line
from daemon.documents.apps import DeployLine
from daemon.web.answers import Emit, Lines
from daemon.web.validation import strings_of
from mesh.dataclass import dataclass
from mesh.errors import FailedError, RefusedError, UsageError
from scheduler.manifest.manifest import Origin

if TYPE_CHECKING:
    from daemon.api.services import Services
    from daemon.web.auth import Principal


@dataclass(frozen=True, slots=True)
class _Request:
    source: GitSource
    name: str
    refresh: bool
    follow: bool
    poll_s: int | None
    front_page: str | None
    secrets: Mapping[str, str] = field(repr=False)


async def deploy_repository(call: Call) -> Lines[DeployLine]:
    wanted = await json_of(call, DEPLOY)
    ref, path, process = wanted.get("ref") or "", wanted.get("path") or ".", wanted.get("process") or ""
    source = GitSource(wanted["url"], ref, path, process, wanted.get("dockerfile"))
    check_source(source)
    if name := wanted.get("name") or call.principal.app:
        check_name(name)
    refresh, follow, poll_s = bool(wanted.get("refresh_packages")), bool(wanted.get("follow")), wanted.get("poll_s")
    if poll_s is not None and not follow:
        raise UsageError("field 'poll_s' needs 'follow'")
    check_poll(poll_s)
    await require_git(call.services)
    request = _Request(source, name, refresh, follow, poll_s, front_page_in(wanted), strings_of(wanted, "secrets"))
    if call.principal.app:
        _check_own_repository(call, request)
    return Lines(lambda emit: _deploy(call, request, emit))


def _check_own_repository(call: Call, request: _Request) -> None:
    """Keep a token for one app from reading other repositories with the mesh's credentials."""
    principal, services = call.principal, call.services
    require_own_app(principal, request.name)
    follow = read_follow(services, request.name)
    current, state = services.scheduler.manifest_of(request.name).commit.repository, services.ledger.state
    if has_left_repository(services, state.releases[request.name, state.apps[request.name].current]):
        current = ""
    given = [current, follow and follow.source.url]
    if request.follow:
        why = "only the owner, or a token with the scope deploy, can follow a branch"
    elif request.source.process:  # detecting it reads the app of the project's main process
        why = "a token for one app cannot detect a process; give that process an app.yaml"
    elif parse_remote(request.source.url).identity not in [parse_remote(url).identity for url in given if url]:
        why = f"the current release of {request.name} is not from that repository"
    else:
        return
    raise RefusedError(f"permission denied for {principal.name}", why=why, code="scope.app")


async def _deploy(call: Call, request: _Request, emit: Emit[DeployLine]) -> None:
    services, source = call.services, request.source
    remote = parse_remote(source.url)
    shown = request.name or remote.name
    await emit(deploy_line(shown, None, f"fetching {remote.url}"))
    async with services.git.fetcher.open(remote) as checkout:
        target = await checkout.look_up(source.ref)
        if request.follow and not target.branch:
            why, hint = "it is not a branch", "name a branch with --ref"
            raise UsageError(f"cannot follow {source.ref or 'HEAD'}", why=why, hint=hint, code="git.ref")
        commit = await checkout.fetch(target)
        await emit(deploy_line(shown, None, f"packing commit {commit[:SHORT]}"))
        prepared = await prepare(services, checkout, source, request.name, request.secrets)
    await emit(deploy_line(shown, None, f"packing commit {commit[:SHORT]}", output=prepared.notes))
    deployment = replace(_deployment(source, commit, prepared), refresh=request.refresh, front_page=request.front_page)
    must_follow = request.follow

    async def follow_once_created(line: DeployLine) -> None:
        nonlocal must_follow
        if must_follow and (release := line["release"]):
            must_follow, followed = False, replace(source, ref=target.branch)
            await _follow(services, line["app"], followed, request.poll_s, commit, release)
            notice = f"following {target.branch}; `freecloud git show {line['app']}` has the webhook's settings"
            line["output"].append(notice)
        await emit(line)

    await deploy(call, deployment, await first_draft(call, deployment), follow_once_created)


def _deployment(source: GitSource, commit: str, prepared: Prepared) -> Deployment:
    described = described_commit(prepared.author, prepared.subject, parse_remote(source.url).url)
    origin = Origin(commit, is_dirty=False)
    return Deployment(prepared.manifest, prepared.bundle, unedited=prepared.unedited, origin=origin, commit=described)


async def _follow(
    services: Services, app: str, source: GitSource, poll_s: int | None, commit: str, release: int
) -> None:
    """Start following with a claim of this commit, so that the leader records its outcome even if the client leaves."""

    def make(old: Follow | None) -> Follow:
        made = Follow(source, poll_s or following.POLL_S, mesh_id_of(services), secrets.token_hex(24))
        if old is not None and parse_remote(old.source.url).identity == parse_remote(source.url).identity:
            made = replace(made, poll_s=poll_s or old.poll_s, webhook_key=old.webhook_key, claimed=old.claimed)
        return following.with_attempt(made, Attempt(commit, "deploying", wall_ms(), release, release))

    await put_follow(services, app, make)


class BranchDeployer:
    """Deploys the commits of followed branches, with the rights of a token for their app."""

    def __init__(self, internal_call: Callable[[Principal], Call]) -> None:
        self._internal_call = internal_call

    async def deploy(
        self, app: str, source: GitSource, commit: str, prepared: Prepared, guard: Callable[[], None]
    ) -> DeployLine:
        call, deployment = self._call(app), replace(_deployment(source, commit, prepared), guard=guard)
        call.services.headroom.check_addition()
        draft = await first_draft(call, deployment)
        return await _last_line(lambda emit: deploy(call, deployment, draft, emit))

    async def watch(self, app: str, release: int) -> DeployLine:
        return await _last_line(lambda emit: follow_release(self._call(app), app, release, emit))

    def _call(self, app: str) -> Call:
        return self._internal_call(for_app("the followed repository", app))


async def _last_line(produce: Callable[[Emit[DeployLine]], Awaitable[None]]) -> DeployLine:
    last: DeployLine | None = None

    async def keep(line: DeployLine) -> None:
        nonlocal last
        last = line

    await produce(keep)
    if last is None:
        raise FailedError("the deploy ended without a result")
    return last
