"""Deploys a commit of a Git repository, on request or for a followed branch."""

from __future__ import annotations

import secrets
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import field, replace

from daemon.apps.git import following
from daemon.apps.git.follow_store import mesh_id_of, put_follow, read_follow
from daemon.apps.git.following import SHORT, Attempt, Follow
from daemon.apps.git.preparing import Prepared, prepare
from daemon.apps.git.source import GitSource, parse_remote
from daemon.apps.projects.origin import read_identity
from daemon.base.clock import wall_ms
from daemon.cluster.leader_wait import change_deadline
from daemon.deploys.apps import Deployment, deploy, deploy_in_order, described_commit, first_draft, with_main_app
from daemon.deploys.caller import Caller, for_app, require_own_app
from daemon.deploys.components import AppComponents
from daemon.deploys.jobs import STAGES, Work, show_progress
from daemon.deploys.order import DeployOrder
from daemon.deploys.steps.app_limits import has_left_repository
from daemon.deploys.steps.ownership import Claim
from daemon.deploys.steps.rollouts import deploy_line, follow_release
from daemon.documents.apps import DeployLine
from daemon.web.answers import Emit
from daemon.web.auth import Principal, recorded_maker
from mesh.dataclass import dataclass
from mesh.errors import FailedError, RefusedError, UsageError
from mesh.job import Jobs
from scheduler.manifest.app_yaml import AppYaml
from scheduler.manifest.manifest import Origin


@dataclass(frozen=True, slots=True)
class GitDeployment:
    """A request to deploy one app from a repository."""

    source: GitSource
    name: str = ""  # by default, that of its manifest or repository
    refresh: bool = False  # choose its packages again
    follow: bool = False  # also deploy each later commit of the branch
    poll_s: int | None = None
    front_page: str | None = None  # see `create_release`
    secrets: Mapping[str, str] = field(default_factory=dict, repr=False)
    pull: bool = False  # see `Deployment`


async def accept_repository(services: AppComponents, caller: Caller, request: GitDeployment) -> Work[DeployLine]:
    """Check what can be checked without the repository, and return the work that fetches and deploys it."""
    await services.ledger.read_barrier(deadline=change_deadline(services))
    if caller.principal.apps:
        _check_own_repository(services, caller.principal, request)
    order = DeployOrder(services)

    async def run(emit: Emit[DeployLine]) -> None:
        with order.watching():
            await _deploy(services, caller, request, order, emit)

    return Work("deploy.git", f"the deploy of {request.name or parse_remote(request.source.url).name}", run)


def _check_own_repository(services: AppComponents, principal: Principal, request: GitDeployment) -> None:
    """Keep a token for one app from reading other repositories with the mesh's credentials."""
    require_own_app(principal, request.name)
    follow = read_follow(services, request.name)
    current, state = services.scheduler.manifest_of(request.name).commit.repository, services.ledger.state
    if has_left_repository(services, state.releases[request.name, state.apps[request.name].current]):
        current = ""
    given = [current, follow and follow.source.url]
    if request.follow:
        why = "only the owner, or a token with the scope deploy, can follow a branch"
    elif request.source.process:  # detecting it reads the app of the project's main process
        why = "a token for one app cannot detect a process; a deploy of the main app also releases its processes"
    elif parse_remote(request.source.url).identity not in [parse_remote(url).identity for url in given if url]:
        why = f"the current release of {request.name} is not from that repository"
    else:
        return
    raise RefusedError(f"permission denied for {principal.name}", why=why, code="scope.app")


async def _deploy(
    services: AppComponents, caller: Caller, request: GitDeployment, order: DeployOrder, emit: Emit[DeployLine]
) -> None:
    source = request.source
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
    deployment = _deployment(source, commit, prepared, is_named=bool(request.name))
    deployment = replace(deployment, refresh=request.refresh, front_page=request.front_page)
    deployment = with_main_app(services, caller.principal, replace(deployment, pull=request.pull))
    source = source if deployment.joining is None else replace(source, process="")  # the main app follows the branch
    must_follow, first = request.follow, 0

    async def follow_once_created(line: DeployLine) -> None:
        nonlocal must_follow, first
        if must_follow and (release := line["release"]):
            must_follow, first, followed = False, release, replace(source, ref=target.branch)
            await _follow(services, caller, line["app"], followed, request.poll_s, commit, release)
            notice = f"following {target.branch}; `freecloud git show {line['app']}` has the webhook's settings"
            line["output"].append(notice)
        if first and not deployment.joining and line["outcome"] == "healthy" and (last := line["release"] or 0) > first:
            # The leader has seen the first release fail, before the retry on the managed PostgreSQL.
            followed = replace(source, ref=target.branch)
            await _follow(services, caller, line["app"], followed, request.poll_s, commit, last, "deployed")
        await emit(line)

    draft = await first_draft(services, caller, deployment)
    await deploy_in_order(services, caller, deployment, draft, order, follow_once_created)


def _deployment(source: GitSource, commit: str, prepared: Prepared, *, is_named: bool) -> Deployment:
    described = described_commit(prepared.author, prepared.subject, parse_remote(source.url).url)
    origin = Origin(commit, is_dirty=False)
    unedited = None if prepared.unedited is None else AppYaml(prepared.unedited)
    claim = Claim(read_identity({"identity": prepared.identity}), may_replace=is_named)
    file = AppYaml(prepared.manifest)
    return Deployment(file, prepared.bundle, unedited=unedited, origin=origin, commit=described, claim=claim)


async def _follow(
    services: AppComponents,
    caller: Caller,
    app: str,
    source: GitSource,
    poll_s: int | None,
    commit: str,
    release: int,
    state: following.State = "deploying",
) -> None:
    """Start following with a claim of this commit, so that the leader records its outcome even if the client leaves."""

    def make(old: Follow | None) -> Follow:
        made = Follow(source, poll_s or following.POLL_S, mesh_id_of(services), secrets.token_hex(24))
        made = replace(made, maker=recorded_maker(caller.principal))
        if old is not None and parse_remote(old.source.url).identity == parse_remote(source.url).identity:
            made = replace(made, poll_s=poll_s or old.poll_s, webhook_key=old.webhook_key, claimed=old.claimed)
        return following.with_attempt(made, Attempt(commit, state, wall_ms(), release, release))

    await put_follow(services, app, make)


class BranchDeployer:
    """Deploys the commits of followed branches, with the rights of a token for their app.

    These deploys are listed as jobs, but run in the follower's task. It ends them when its node stops leading, and the
    next leader continues from the record of the branch.
    """

    def __init__(self, services: AppComponents, jobs: Jobs) -> None:
        self._services = services
        self._jobs = jobs

    async def deploy(
        self, app: str, source: GitSource, commit: str, prepared: Prepared, guard: Callable[[], None]
    ) -> DeployLine:
        services, caller = self._services, Caller(for_app("the followed repository", app))
        origin = Origin(commit, is_dirty=False, accepted_at=services.ledger.state.applied)
        deployment = replace(_deployment(source, commit, prepared, is_named=True), origin=origin, guard=guard)
        services.headroom.check_data_addition()
        draft = await first_draft(services, caller, deployment)
        return await self._run(app, lambda emit: deploy(services, caller, deployment, draft, emit))

    async def watch(self, app: str, release: int) -> DeployLine:
        return await self._run(app, lambda emit: follow_release(self._services, app, release, emit))

    async def _run(self, app: str, produce: Callable[[Emit[DeployLine]], Awaitable[None]]) -> DeployLine:
        last: DeployLine | None = None

        async def keep(line: DeployLine) -> None:
            nonlocal last
            last = line
            show_progress(job, line)

        with self._jobs.running("deploy.branch", f"starting the deploy of {app}", STAGES) as job:
            await produce(keep)
        if last is None:
            raise FailedError("the deploy ended without a result")
        return last
