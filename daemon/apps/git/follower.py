"""The leader's loop that checks each followed branch, and deploys its new commits."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from math import inf
from typing import Protocol

import trio

from consensus.ledger.leadership import Term, while_leading
from daemon.apps.git import following
from daemon.apps.git.fetching import TOO_LARGE, Checkout, Fetcher
from daemon.apps.git.follow_store import mesh_id_of, newest_release, put_follow, read_follow, release_of
from daemon.apps.git.following import SHORT, Attempt, Follow, State
from daemon.apps.git.preparing import Prepared, prepare
from daemon.apps.git.service import FOLLOW, followed_apps
from daemon.apps.git.source import GitSource, parse_remote
from daemon.base.clock import wall_ms
from daemon.cluster.core import NodeCore
from daemon.documents.apps import DeployLine
from mesh.errors import ConflictError, FreecloudError, NoQuorumError, OutcomeUnknown
from scheduler.manifest.manifest import decode_manifest

PAUSE_S = 0.25
"""Between two looks at the records, because a busy mesh signals a change with every Raft entry."""

REST_S = 2.0
"""The least time between two checks of a branch, however many webhooks arrive."""

OUTDATED = "git.outdated"
"""The code of a deploy that its guard has refused. The next round continues from the record."""


class Deployer(Protocol):
    """Creates and watches releases with the rights of one app. Both methods return the rollout's last line."""

    async def deploy(
        self, app: str, source: GitSource, commit: str, prepared: Prepared, guard: Callable[[], None]
    ) -> DeployLine:
        """Create a release. `guard` is called whenever the release is drafted, and may refuse it."""

    async def watch(self, app: str, release: int) -> DeployLine:
        """Wait for the outcome of an existing release."""


async def follow_branches(core: NodeCore, fetcher: Fetcher, deployer: Deployer) -> None:
    """Run one task for each followed app that is not paused, whenever this node leads."""
    wait = core.change_signal.reader()

    async def run_one(scope: trio.CancelScope, app: str, source: GitSource) -> None:
        with scope:
            await _Branch(core, fetcher, deployer, app, source).run()

    async def lead(term: Term) -> None:
        running: dict[tuple[str, GitSource], trio.CancelScope] = {}
        active = _ActiveSources(core)
        async with trio.open_nursery() as nursery:
            while term.is_current():
                wanted = active.current()
                for key in running.keys() - wanted:
                    running.pop(key).cancel()
                for key in wanted - running.keys():
                    running[key] = trio.CancelScope()
                    nursery.start_soon(run_one, running[key], *key)
                await wait(inf)
                await trio.sleep(PAUSE_S)
            nursery.cancel_scope.cancel()

    await while_leading(core.ledger, wait, lead)


class _ActiveSources:
    """Lists the apps that follow a branch and are not paused. It decrypts only the records that have changed."""

    def __init__(self, core: NodeCore) -> None:
        self._core = core
        self._known: dict[str, tuple[object, Follow | None]] = {}

    def current(self) -> set[tuple[str, GitSource]]:
        core, state = self._core, self._core.ledger.state
        self._known = {app: self._read(app, state.secrets[FOLLOW + app]) for app in followed_apps(state)}
        follows = {app: follow for app, (_, follow) in self._known.items() if follow is not None}
        return {(app, each.source) for app, each in follows.items() if not following.why_paused(each, mesh_id_of(core))}

    def _read(self, app: str, stored: object) -> tuple[object, Follow | None]:
        known = self._known.get(app, (None, None))
        try:
            return known if known[0] is stored else (stored, read_follow(self._core, app))
        except FreecloudError:  # `status` reports it; during a key rotation, the key may arrive after the record
            return None, known[1]


class _Branch:
    """Follows the branch of one app."""

    def __init__(self, core: NodeCore, fetcher: Fetcher, deployer: Deployer, app: str, source: GitSource) -> None:
        self._core, self._fetcher, self._deployer = core, fetcher, deployer
        self._app, self._source = app, source
        self._failure = ""

    async def run(self) -> None:
        while True:
            try:
                follow = self._follow()
                if follow.is_deploying:
                    await self._take_over(follow)
                    continue
                await self._check(follow)
                await trio.sleep(REST_S)
                with trio.move_on_after(follow.poll_s - REST_S):
                    while ((now := self._follow()).webhook_ms, now.poll_s) == (follow.webhook_ms, follow.poll_s):
                        await self._wait_for_change()
            except FreecloudError as error:  # the record cannot be read or changed; the next round continues from it
                if self._failure != (failure := str(error)):
                    self._core.events.add("git.delayed", f"following the branch of {self._app} is delayed: {error}")
                self._failure = failure
                await trio.sleep(REST_S)

    async def _wait_for_change(self) -> None:
        core, name = self._core, FOLLOW + self._app
        seen = core.ledger.state.secrets.get(name)
        while core.ledger.state.secrets.get(name) is seen:
            await core.change_signal.wait_after(core.change_signal.count)
            await trio.sleep(PAUSE_S)

    async def _take_over(self, follow: Follow) -> None:
        """Finish an attempt that an earlier leader, or an earlier round of this one, has left."""
        assert follow.attempt is not None
        commit = follow.attempt.commit
        await self._change(lambda found: found)  # a read barrier
        state = self._core.ledger.state
        is_known = (self._app, follow.attempt.release) in state.releases  # an earlier release may have the same commit
        if release := follow.attempt.release if is_known else release_of(state, self._app, commit):
            await self._finish(commit, partial(self._deployer.watch, self._app, release))
        else:
            await self._change(lambda found: following.interrupted(found) if found.is_deploying else found)

    async def _check(self, follow: Follow) -> None:
        """Look the branch up, and deploy its commit if that is new."""
        commit = ""
        try:
            remote = parse_remote(self._source.url)
            async with self._fetcher.open(remote, for_lookup=True) as checkout:
                target = await checkout.look_up(f"refs/heads/{self._source.ref}")
            if await self._is_handled(commit := target.commit):
                return
            async with self._fetcher.open(remote) as checkout:
                if await self._is_handled(commit := await checkout.fetch(target)):
                    return
                prepared = await self._claim_and_prepare(checkout, commit)
        except NoQuorumError, OutcomeUnknown:
            raise
        except FreecloudError as error:
            if commit and (error.stable_code == TOO_LARGE or self._follow().is_deploying):
                await self._record(commit, "failed", str(error))
            elif error.stable_code != follow.trouble_code:
                await self._change(partial(following.with_trouble, code=error.stable_code, text=str(error)))
            return
        guard = partial(self._guard, commit)
        await self._finish(commit, partial(self._deployer.deploy, self._app, self._source, commit, prepared, guard))

    async def _is_handled(self, commit: str) -> bool:
        """Return whether a commit needs no deploy. If the branch has returned to an earlier one, record that."""
        follow, state = self._follow(), self._core.ledger.state
        if commit == follow.tip:
            if follow.trouble_code:
                await self._change(partial(following.with_trouble, code="", text=""))
            return True
        release = release_of(state, self._app, commit)
        if not release and commit not in follow.claimed:
            return False
        if release and self._current_commit() == commit:
            await self._finish(commit, partial(self._deployer.watch, self._app, state.apps[self._app].current))
        else:
            command = f"freecloud git deploy {self._app}"
            why = "the branch is at a commit that was deployed or tried before"
            await self._record(commit, "skipped", f"{why}; to deploy it again, run `{command}`")
        return True

    async def _claim_and_prepare(self, checkout: Checkout, commit: str) -> Prepared:
        await self._record(commit, "deploying")
        return await prepare(self._core, checkout, self._source, self._app, {})

    def _guard(self, commit: str) -> None:
        follow = self._follow()
        if not follow.is_deploying or follow.tip != commit:
            raise ConflictError(f"the deploy of commit {commit[:SHORT]} was cancelled", code=OUTDATED)
        if release := release_of(self._core.ledger.state, self._app, commit):
            raise ConflictError(f"release {release} already has commit {commit[:SHORT]}", code=OUTDATED)

    async def _finish(self, commit: str, rollout: Callable[[], Awaitable[DeployLine]]) -> None:
        try:
            last = await rollout()
        except NoQuorumError, OutcomeUnknown:
            raise
        except FreecloudError as error:
            if error.stable_code != OUTDATED:
                await self._record(commit, "failed", str(error))
            return
        if last["outcome"] in ("healthy", "stopped"):
            await self._record(commit, "deployed")
        else:
            await self._record(commit, "failed", last["text"].removeprefix(f"{self._app}: "), last["log"])

    async def _record(self, commit: str, result: State, message: str = "", log: Sequence[str] = ()) -> None:
        state, app = self._core.ledger.state, self._app
        newest, release = newest_release(state, app), release_of(state, app, commit)
        attempt = Attempt(commit, result, wall_ms(), newest, release, message, log)
        await self._change(lambda found: following.with_attempt(found, attempt))
        self._core.events.add(f"git.{result}", f"{app}: commit {commit[:SHORT]}: {message or result}")

    async def _change(self, change: Callable[[Follow], Follow]) -> None:
        await put_follow(self._core, self._app, lambda found: change(self._active(found)))

    def _follow(self) -> Follow:
        return self._active(read_follow(self._core, self._app))

    def _active(self, follow: Follow | None) -> Follow:
        """Refuse a record that was paused, replaced or removed. The leader's loop is about to cancel this task."""
        if follow is None or follow.source != self._source or following.why_paused(follow, mesh_id_of(self._core)):
            raise ConflictError(f"{self._app} no longer follows this branch")
        return follow

    def _current_commit(self) -> str:
        state = self._core.ledger.state
        app = state.apps.get(self._app)
        return "" if app is None else decode_manifest(state.releases[app.name, app.current].manifest).origin.commit
