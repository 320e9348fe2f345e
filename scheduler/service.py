"""The user's operations on apps: deploy, scale, roll back, remove, plan and explain. Changes become Raft proposals.

An app's source is stored on two nodes before its release is proposed. If no second node stores it in time, the deploy
continues with a warning, which is shown until `settle_debts` has made the missing copy. Part-time nodes do not count
as copies; they fetch their own (`scheduler.bundles.mirror`).
"""

from __future__ import annotations

from collections.abc import AsyncIterable, Awaitable, Callable, Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from math import inf
from typing import TYPE_CHECKING

import trio

from consensus.ledger.features.autoscale import Autoscale, for_autoscale
from consensus.ledger.features.ports import with_ports
from consensus.ledger.features.runs import ReplaceRelease, RestartApp, SwitchApp, for_runs
from consensus.ledger.ledger import Ledger
from consensus.ledger.ledger_entries import Entry, PutRelease, RemoveApp, ScaleApp, SetApp
from consensus.ledger.records import App, Assignment, Release, ReleaseState
from consensus.proposals.refusal_texts import error_of
from gossip.members import MemberState
from gossip.view import MemberView
from mesh.dataclass import dataclass
from mesh.errors import ConflictError, MissingError, RefusedError, UnavailableError, UsageError
from mesh.names import NodeId
from scheduler.bundles.bundles import BundleStore
from scheduler.bundles.holdings import Holdings, holders_first
from scheduler.bundles.retention import COPIES, needed_bundles, source_shortage
from scheduler.bundles.transfer import BundleExchange
from scheduler.ingress.guarded_apps import settings_after_rollback
from scheduler.manifest.app_secrets import with_pending_secrets
from scheduler.manifest.app_yaml import AppYaml
from scheduler.manifest.folder_spec import any_writable
from scheduler.manifest.manifest import (
    Installed,
    Manifest,
    decode_manifest,
    encode_manifest,
)
from scheduler.manifest.published import published
from scheduler.planning.cluster_view import look
from scheduler.planning.dry_run import Forecast, forecast_deploy
from scheduler.planning.model import AskRoundTrips, ClusterView, Condition, DatabaseHosts, condition_of
from scheduler.planning.one_offs import is_held, release_status
from scheduler.planning.port_node import fixed_node, needs_fixed_node
from scheduler.planning.reconcile import reconcile
from scheduler.planning.scaling import replicas_after, replicas_at_first, scale_notice
from scheduler.planning.spread import crowded
from scheduler.planning.volumes import concerns_replication
from scheduler.shared_databases import check_binding, check_direct, check_removable, check_shared_database

if TYPE_CHECKING:
    from scheduler.bundles.mirror import SourceMirror
    from scheduler.manifest.drafts import Draft
    from scheduler.planning.rollbacks import Restored, Return
    from scheduler.shares.choice import Shares

FIVE = 5
COPIES_OF_FIVE = 3
"""Of five members the ledger outlives two, and the three that go on have to be able to start every app."""
PUSH_S = 20.0
RETRIES = 3
DEBT_FIRST_RETRY_S, DEBT_RETRY_S = 2.0, 30.0
FRESH_S = 5.0

OUTDATED_DRAFT = "app.changed"
"""The code of the error for a draft whose base is no longer the current release."""


@dataclass(frozen=True, slots=True)
class Deployed:
    """The result of a deploy: the release is committed, but its rollout may still fail."""

    app: str
    release: int
    holders: tuple[NodeId, ...]
    debts: tuple[str, ...]
    notices: tuple[str, ...] = ()  # what else the user should know, one sentence each


@dataclass(frozen=True, slots=True)
class Explanation:
    """The lines that explain an app's current state and placement, for `freecloud apps why`."""

    app: str
    lines: tuple[str, ...]
    troubled: tuple[str, ...] = ()  # replicas whose last words may tell more


class Scheduler:
    """Handles users' requests to deploy, change and inspect apps. It need not run on the leader.

    Args:
        me: This node's id.
        ledger: The replicated cluster state, to which changes are proposed.
        sights: Returns the current gossip view of each member.
        store, exchange: Store source bundles locally, and copy them between nodes.
        round_trips: Asks a node for its round trips.
        now_ms: The wall clock. A release's timestamp is only displayed, and never used for ordering.
    """

    def __init__(
        self,
        me: NodeId,
        *,
        ledger: Ledger,
        sights: Callable[[], Mapping[NodeId, MemberView]],
        store: BundleStore,
        exchange: BundleExchange,
        round_trips: AskRoundTrips,
        now_ms: Callable[[], int],
    ) -> None:
        self._me = me
        self._ledger = ledger
        self._sights = sights
        self._store = store
        self._exchange = exchange
        self._round_trips = round_trips
        self._now_ms = now_ms
        self._mirror: SourceMirror | None = None
        self._holdings = Holdings()
        self._holdings_index = -1  # of the cluster state that `_holdings` follows

    # --- changing ---------------------------------------------------------------------------------------------

    async def deploy(
        self, wanted: Draft | str, bundle: str | AsyncIterable[bytes], *, lock_id: str = "", deadline: float
    ) -> Deployed:
        """Make this the app's current release.

        Args:
            wanted: The release's draft, or the app.yaml to make one from.
            bundle: The name of a source that is in the store, or the archive itself.
            lock_id: Selects the exact versions of the release's packages; see `Packages`.
            deadline: For the copy and the agreement together.

        Raises:
            ManifestError: With line and column.
            UsageError, ExhaustedError: The source is nothing that a node could unpack.
            MissingError: The source is not here, or a secret that it names is not set.
            ConflictError: The app was changed meanwhile. With the code `OUTDATED_DRAFT`, a new draft can succeed.
            UnavailableError: This node is part-time, and no always-on node took the source.
            NoQuorumError, OutcomeUnknown: As `Ledger.propose`.
        """
        draft = await self.draft(AppYaml(wanted), deadline=deadline) if isinstance(wanted, str) else wanted
        manifest = replace(draft.manifest, packages=replace(draft.manifest.packages, lock_id=lock_id))
        await self._ledger.read_barrier(deadline=deadline)  # the scale or a secret may just have been set elsewhere
        self.check(manifest)
        check_binding(self._ledger.state, manifest)
        if not isinstance(bundle, str):
            bundle = (await self._store.put(bundle)).bundle
        if not self._store.has(bundle):
            raise MissingError(
                "the source bundle is not stored on this node", hint="upload it first with POST /v1/bundles"
            )
        if manifest.install not in ("", *await self._store.inspect(bundle)):
            raise UsageError(
                f"install file {manifest.install} not found in the source", hint="check `install` in app.yaml"
            )
        holders = await self.copy_source(bundle, deadline=min(deadline, trio.current_time() + PUSH_S))
        debts = tuple(filter(None, [self._source_debt(holders)]))
        number, notice = await self._put_release(replace(draft, manifest=manifest), bundle, holders, deadline)
        return Deployed(manifest.name, number, holders, debts, (notice,) if notice else ())

    async def copy_source(self, bundle: str, *, deadline: float) -> tuple[NodeId, ...]:
        """Copy a source from this node until two always-on nodes have it, if they can. Return the nodes that have it.

        Raises:
            UnavailableError: This node is part-time, and no always-on node took the source.
        """
        is_part_time = self.is_part_time()
        count = COPIES if is_part_time else COPIES - 1
        others = await self._exchange.push(bundle, self._candidates(), count, deadline=deadline)
        if is_part_time and not others:
            raise UnavailableError(
                "cannot copy the source to an always-on node",
                why="none stored it in time, and this node is part-time",
                hint="check the always-on nodes and their disks with `freecloud status`, and try again",
            )
        return self._me, *others

    async def draft(
        self, file: AppYaml, unedited: AppYaml | None = None, *, removed: Release | None = None, deadline: float | None
    ) -> Draft:
        """Combine an app.yaml with the app's stored settings. Without a deadline, they may be out of date.

        Args:
            removed: The last release of a removed app of that name, as the base.
        """
        from scheduler.manifest.drafts import draft_deploy

        name = file.manifest.name
        if deadline is not None:
            await self._ledger.read_barrier(deadline=deadline)
        kept = settings_after_rollback(self._ledger.state, name, is_deploy=True)
        app = self._ledger.state.apps.get(name)
        has_run = app is not None and (app.state is not ReleaseState.FAILED or bool(app.previous_stable))
        base = removed or self._current(name)
        return self._pinned(draft_deploy(file, base, unedited, kept=kept, has_run=has_run or removed is not None))

    async def draft_installed(
        self,
        file: AppYaml,
        installed: Installed,
        values: Mapping[str, str],
        *,
        removed: Release | None = None,
        deadline: float,
    ) -> Draft:
        """Draft a release of an app from the catalog; see `draft_installed`."""
        from scheduler.manifest.drafts import draft_installed

        await self._ledger.read_barrier(deadline=deadline)
        name = file.manifest.name
        kept = settings_after_rollback(self._ledger.state, name, is_deploy=True)
        return self._pinned(draft_installed(file, removed or self._current(name), installed, values, kept=kept))

    async def draft_change(
        self, app: str, values: Mapping[str, str], unset: Sequence[str], remove: Sequence[str] = (), *, deadline: float
    ) -> Draft:
        """Draft a release with the current source and other stored settings; see `draft_change`."""
        from scheduler.manifest.drafts import draft_change

        await self._ledger.read_barrier(deadline=deadline)
        if (base := self._current(app)) is None:
            raise _no_app(app)
        kept = settings_after_rollback(self._ledger.state, app, is_deploy=False)
        return self._pinned(draft_change(base, values, unset, remove, kept=kept))

    def shares(self) -> Shares:
        """Return the shared folders of each trusted node."""
        views, members = self._sights(), self._ledger.state.active_members().values()
        records = {
            each.name: view.record if (view := views.get(each.node_id)) else None for each in members if each.trusted
        }
        return {name: None if record is None else record.shares for name, record in records.items()}

    def _pinned(self, draft: Draft) -> Draft:
        """Tie a release with `folders` to the node that shares them, and one like a DNS server to its address."""
        manifest, state = draft.manifest, self._ledger.state
        if needs_fixed_node(manifest):
            return self._at_fixed_node(draft)
        if not manifest.folders and not manifest.node:
            return draft
        from scheduler.shares.choice import node_for

        before = None if draft.base is None else decode_manifest(draft.base.manifest)
        record = state.volumes.apps.get(manifest.volume_app)
        home, me = state.members[record.node].name if record else "", state.members[self._me].name
        node = node_for(manifest, before, self.shares(), volumes_node=home, me=me)
        return replace(draft, manifest=replace(manifest, node=node))

    def _at_fixed_node(self, draft: Draft) -> Draft:
        before = "" if draft.base is None else decode_manifest(draft.base.manifest).node
        view = look(trio.current_time(), self._ledger.state, self._sights())
        node, notices = fixed_node(view, draft.manifest, before, self._me), draft.notices
        if node not in ("", before):
            notices += (f"it runs only on {node}, because clients use that node's address; set `node` to move it",)
        return replace(draft, manifest=replace(draft.manifest, node=node), notices=notices)

    async def fetch_source(self, bundle: str, *, deadline: float) -> None:
        """Copy a release's source to this node, unless it is here."""
        await self._exchange.ensure(bundle, self.holders(bundle), deadline=deadline)

    def holders(self, bundle: str) -> list[NodeId]:
        """List the trusted nodes to ask for a source, best first."""
        state = self._ledger.state
        views = {node: view for node, view in self._sights().items() if node in state.members}
        trusted = {node: view for node, view in views.items() if state.members[node].trusted}
        part_time = {node for node, member in state.members.items() if member.is_part_time}
        return holders_first(self._me, bundle, state.releases, trusted, part_time)

    async def mirror_sources(self, wait: Callable[[float], Awaitable[None]]) -> None:
        """Keep a copy of every release's source whenever this node is part-time, until cancelled."""
        while True:
            while not self.is_part_time():
                await wait(inf)
            from scheduler.bundles.mirror import SourceMirror

            self._mirror = SourceMirror(
                self._ledger, self._store, self._exchange, always_on=self._candidates, holds=self.holds
            )
            await self._mirror.run(self.is_part_time, wait)
            self._mirror = None

    async def switch(self, app: str, *, stop: bool, deadline: float) -> bool:
        """Stop an app, or start it again. Return false if it was in that state already."""
        await self._ledger.read_barrier(deadline=deadline)
        self._app(app)
        committed = await self._ledger.propose(for_runs(SwitchApp(app, stop)), deadline=deadline)
        await self._ledger.wait_index(committed.index, deadline=deadline)
        return bool(committed.detail)

    async def scale(self, app: str, replicas: int, *, deadline: float) -> None:
        """Want so many replicas from now on."""
        known = self._app(app)
        manifest = self._manifest(known)
        if manifest.autoscale is not None:
            raise RefusedError(
                f"cannot scale {app} manually",
                why=f"it autoscales between {manifest.autoscale.min} and {manifest.autoscale.max} replicas",
                hint="change `autoscale` in app.yaml, or replace it with `replicas`, and deploy again",
                code="app.autoscaled",
            )
        if manifest.exclusive and replicas > 1:
            raise UsageError(f"app {app} is exclusive and cannot have more than one replica")
        if any_writable(manifest.folders) and replicas > 1:
            raise UsageError(f"app {app} cannot have more than one replica", why="it writes to a folder of its node")
        if manifest.volume_app and replicas > 1:
            hint = f"`freecloud apps set {app} 'volumes={{}}'` runs it without its data"
            if not manifest.volumes and not manifest.uses_main_volumes:
                hint = ""
            raise UsageError(f"app {app} cannot have more than one replica", why="a volume has one writer", hint=hint)
        await self._ledger.propose(ScaleApp(app, replicas), deadline=deadline)

    async def remove(self, app: str, *, deadline: float) -> None:
        """Stop it everywhere and forget it.

        Raises:
            RefusedError: Other apps use its database.
        """
        await self._ledger.read_barrier(deadline=deadline)
        check_removable(self._ledger.state, app)
        try:
            await self._ledger.propose(RemoveApp(app), deadline=deadline)
        except MissingError as error:  # asked of the ledger: this node's copy may not know the app yet
            raise _no_app(app) from error

    def check_rollback(self, app: str, to: int | None, restored: Restored | None = None) -> Return:
        """Refuse a release that cannot become current again, and otherwise return it with what stays in force."""
        from scheduler.planning.rollbacks import check_return, choose_release, plan_return

        state, known = self._ledger.state, self._app(app)
        target, volumes = choose_release(known, to, state.releases), state.volumes.apps.get(app)
        planned = plan_return(known, target, state.releases, state.assignments.values(), volumes, restored)
        check_return(state, planned)
        self._check_not_moving(planned.manifest)
        return planned

    async def rollback(
        self, app: str, to: int | None, *, restored: Restored | None = None, is_final: bool = False, deadline: float
    ) -> int:
        """Make an earlier release current again; the last stable one if none is named. Returns its number.

        Args:
            is_final: Keep that release even if it fails, because the present one must not run again.
        """
        known, planned = self._app(app), self.check_rollback(app, to, restored)
        target, manifest = planned.release.number, planned.manifest
        for entry in planned.amendments():
            await self._ledger.propose(entry, deadline=deadline)
        stable = known.current if known.state is ReleaseState.STABLE else known.previous_stable
        stable = target if is_final else stable
        wished = replace(
            known, current=target, previous_stable=stable, state=ReleaseState.ROLLING, reason="rolled back manually"
        )
        before = self._manifest(known)
        if before.scales_to_zero and known.replicas == 0:  # first, because the target may be unable to wake
            wake = Autoscale(app, known.current, 0, 1, f"rollback to release {target}")
            with suppress(ConflictError):  # a request woke it, or `SetApp` is refused as well
                await self._ledger.propose(for_autoscale(wake), deadline=deadline)
        await self._ledger.propose(SetApp(known.current, wished), deadline=deadline)
        if before.autoscale is not None and manifest.autoscale is None:
            await self._ledger.propose(ScaleApp(app, replicas_after(known, manifest, before)), deadline=deadline)
        return target

    async def restart(self, app: str, *, deadline: float) -> int:
        """Have every replica replaced, without a new release. Return the index after which the new ones are assigned.

        Raises:
            MissingError: No such app.
            RefusedError: No release of the app may run yet.
        """
        await self._ledger.read_barrier(deadline=deadline)
        known = self._app(app)
        if self._ledger.state.runs.is_stopped(app):
            hint = f"run `freecloud apps start {app}`"
            raise RefusedError(f"cannot restart {app}", why="it is stopped", hint=hint, code="app.stopped")
        view = look(trio.current_time(), self._ledger.state, self._sights())
        has_run = known.previous_stable or any(each.app == app for each in view.assignments.values())
        if not has_run and is_held(view, known, self._manifest(known)):
            why = f"the release command of release {known.current} has not succeeded"
            raise RefusedError(
                f"cannot restart {app}", why=why, hint=f"see `freecloud apps show {app}`", code="app.unreleased"
            )
        committed = await self._ledger.propose(for_runs(RestartApp(app)), deadline=deadline)
        await self._ledger.wait_index(committed.index, deadline=deadline)
        return int(committed.detail)

    async def settle_debts(
        self, wait: Callable[[float], Awaitable[None]], pinned: Callable[[], Collection[str]] = tuple
    ) -> None:
        """For ever: hand sources that too few nodes have to another one, and drop those that no release names.

        Each node pays its own. It is woken by every change; the same nodes are asked again after a pause that doubles
        up to half a minute. The first one is short, because a returning node is alive before it can fetch a source.

        Args:
            pinned: Returns the sources that checkpoints need. It raises MissingError while they cannot be read.
        """
        asked: dict[str, tuple[Sequence[NodeId], float, float]] = {}
        while True:
            lonely = self._lonely()
            asked = {bundle: last for bundle, last in asked.items() if bundle in lonely}
            for bundle in lonely:
                candidates = [node for node in self._candidates() if not self.holds(node, bundle)]
                now = trio.current_time()
                last, at, pause_s = asked.get(bundle, ((), -inf, DEBT_FIRST_RETRY_S))
                is_repeated = set(candidates) == set(last)
                if is_repeated and now < at + pause_s:
                    continue
                asked[bundle] = (candidates, now, min(2 * pause_s, DEBT_RETRY_S) if is_repeated else DEBT_FIRST_RETRY_S)
                await self._exchange.push(bundle, candidates, 1, deadline=now + PUSH_S)
            if self._ledger.age() < FRESH_S:  # an old copy does not name the sources of newer releases
                named = {release.bundle for release in self._ledger.state.releases.values()}
                with suppress(MissingError):
                    await self._exchange.collect({*named, *pinned()})
            due = (at + pause_s for _, at, pause_s in asked.values())
            await wait(min(due, default=trio.current_time() + DEBT_RETRY_S))

    # --- looking ----------------------------------------------------------------------------------------------

    async def plan(self, manifest_text: str, *, deadline: float) -> Forecast:
        """What a deploy of this manifest would do if all goes well, and why; nothing is proposed."""
        return await self.plan_manifest(parse_manifest(manifest_text))

    async def plan_manifest(self, manifest: Manifest) -> Forecast:
        manifest = with_pending_secrets(manifest, self._ledger.state.secrets)
        self.check(manifest)
        return forecast_deploy(await self.view_for(manifest), manifest)

    async def view_for(self, manifest: Manifest) -> ClusterView:
        """Return the view in which the leader would place this release, with the distances from its database."""
        view = look(trio.current_time(), self._ledger.state, self._sights(), leader=self._ledger.leader)
        trips = {host: await self._round_trips(host) for host in view.live_hosts([manifest])}
        main_node = pair.main if (pair := self._ledger.pair) else None
        return replace(view, databases=replace(view.databases, round_trips=trips), main_node=main_node)

    def why(self, app: str, databases: DatabaseHosts | None = None) -> Explanation:
        """Where each replica is and why, how it is, and what stands in the way of what is missing.

        Args:
            databases: From `view_for`, so that the next placements are predicted as the leader will make them.

        Raises:
            MissingError: No such app.
        """
        known = self._app(app)
        view = look(trio.current_time(), self._ledger.state, self._sights())
        progress = {"stable": "is deployed", "rolling": "is deploying", "failed": "has failed"}[known.state.value]
        lines = [f"{app}: release {known.current} {progress}" + (f" ({known.reason})" if known.reason else "")]
        placed = [one for _, one in sorted(view.assignments.items()) if one.app == app]
        if view.is_stopped(app):
            lines.append(f"the app is stopped; start it with `freecloud apps start {app}`")
        lines.append(f"replicas: {0 if view.is_stopped(app) else known.replicas} desired, {len(placed)} placed")
        lines += [_replica_line(view, assignment) for assignment in placed]
        lines += _volume_lines(view, known)
        plan = reconcile(replace(view, wall_ms=self._now_ms(), databases=databases or view.databases))
        lines += [f"next: {reason.text}" for reason in plan.reasons if reason.app == app]
        lines += [f"warning: {debt}" for debt in self.debts(app)]
        troubled = [one.replica_id for one in placed if condition_of(view, one) in (Condition.BAD, Condition.FAILED)]
        return Explanation(app, tuple(lines), tuple(troubled))

    def is_part_time(self) -> bool:
        member = self._ledger.state.members.get(self._me)
        return member is not None and member.is_part_time

    def warnings(self) -> list[str]:
        """Report a source that this part-time node cannot copy."""
        return [warning] if self._mirror is not None and (warning := self._mirror.warning()) else []

    def manifest_of(self, app: str) -> Manifest:
        """Return the manifest of an app's current release."""
        return self._manifest(self._app(app))

    def release_progress(self, app: str, release: int) -> str:
        """Describe the release command that holds back this rollout; return "" if there is none.

        Raises:
            ConflictError: The app is stopped, so the rollout cannot make progress.
        """
        known = self._ledger.state.apps.get(app)
        if known is None or known.current != release or known.state is not ReleaseState.ROLLING:
            return ""
        if self._ledger.state.runs.is_stopped(app):
            raise ConflictError(f"app {app} is stopped", code="app.stopped")
        view = look(trio.current_time(), self._ledger.state, self._sights())
        return release_status(view, known) if is_held(view, known, self._manifest(known)) else ""

    def debts(self, app: str) -> tuple[str, ...]:
        """What should exist and does not yet."""
        known = self._app(app)
        release = self._ledger.state.releases[app, known.current]
        holders = [node for node in self._alive() if self.holds(node, release.bundle)]
        return tuple(debt for debt in (self._source_debt(holders), self.crowded(app)) if debt)

    def crowded(self, app: str) -> str:
        """That all its replicas run on one node, though others could have some; "" if it isn't so."""
        nodes = [each.node for each in self._ledger.state.assignments.values() if each.app == app]
        if len(nodes) < 2 or len(set(nodes)) > 1:  # as nearly always: a view is worth its copy only otherwise
            return ""
        return crowded(look(trio.current_time(), self._ledger.state, self._sights()), self._app(app))

    # --- parts ------------------------------------------------------------------------------------------------

    async def _put_release(
        self, draft: Draft, bundle: str, holders: tuple[NodeId, ...], deadline: float
    ) -> tuple[int, str]:
        """Propose the release under the next free number; return that number and the notice about the scale."""
        size, base = self._store.size_of(bundle), draft.base
        manifest = with_pending_secrets(draft.manifest, self._ledger.state.secrets)
        name, before = manifest.name, None if base is None else decode_manifest(base.manifest)
        for attempt in range(RETRIES):
            if self._current(name) != base:
                raise ConflictError(f"{name} was changed meanwhile", hint="try again", code=OUTDATED_DRAFT)
            number, app = self._next_number(name), self._ledger.state.apps.get(name)
            if app is not None:
                origin = replace(manifest.origin, replaces=app.current, replicas_before=app.replicas)
                manifest = replace(manifest, origin=origin)
            encoded = encode_manifest(manifest)
            release = Release(name, number, bundle, size, encoded, draft.written.text, self._now_ms(), holders)
            replicas = replicas_at_first(app, manifest, before)
            entry: Entry = PutRelease(release, replicas)
            if base is not None:
                entry = for_runs(ReplaceRelease(release, replicas, base.number, base.created_ms))
            try:
                committed = await self._ledger.propose(
                    with_ports(entry, published(manifest).items()), deadline=deadline
                )
            except ConflictError:
                if attempt == RETRIES - 1:
                    raise
                await self._ledger.read_barrier(deadline=deadline)
            else:
                await self._ledger.wait_index(committed.index, deadline=deadline)
                return number, scale_notice(app, manifest, before)
        raise AssertionError("every attempt returns or raises")

    def _check_not_moving(self, manifest: Manifest) -> None:
        """Also refuse an app that would begin to share a database during its move, which the ledger cannot see."""
        moves = self._ledger.state.moves
        if held := moves.check_app(manifest.name) or moves.check_app(manifest.database_app):
            raise error_of(replace(held, what=f"cannot change {manifest.name}"))

    def check(self, manifest: Manifest) -> None:
        """Refuse a manifest that needs a database, a port or a secret that it cannot have."""
        self._check_not_moving(manifest)
        check_direct(self._ledger.state, manifest)
        check_shared_database(self._ledger.state, manifest)
        if taken := self._ledger.state.ports.check_claim(manifest.name, published(manifest)):
            raise error_of(taken)
        if bypass := manifest.guard_bypass:  # a container's port may be known only now, from its image
            raise bypass
        if (password := manifest.guard.password) and password not in self._ledger.state.secrets:
            raise MissingError(
                "the secret that `http.password` names is not set",
                why="it must be a secret of the whole mesh, and not the password itself",
                hint="run `freecloud secrets set NAME`, and write that name",
            )
        own = manifest.created_secrets
        unset = [name for name in manifest.secrets if name not in own and name not in self._ledger.state.secrets]
        if unset:
            raise MissingError(
                f"secret {unset[0]} is not set",
                why="`secrets:` lists only secrets of the whole mesh",
                hint=f"run `freecloud secrets set {unset[0]}`; if it is the app's own secret, as from --env-file, "
                "remove it from `secrets:`",
            )

    def _app(self, name: str) -> App:
        app = self._ledger.state.apps.get(name)
        if app is None:
            raise _no_app(name)
        return app

    def _manifest(self, app: App) -> Manifest:
        return decode_manifest(self._ledger.state.releases[app.name, app.current].manifest)

    def _current(self, name: str) -> Release | None:
        state = self._ledger.state
        return state.releases[name, state.apps[name].current] if name in state.apps else None

    def _next_number(self, app: str) -> int:
        return 1 + max((number for name, number in self._ledger.state.releases if name == app), default=0)

    def _alive(self) -> list[NodeId]:
        """List the always-on nodes that are alive."""
        members = self._ledger.state.active_members()
        views = self._sights()
        return [
            node_id
            for node_id, member in sorted(members.items())
            if member.is_always_on
            and (node_id == self._me or (node_id in views and views[node_id].state is MemberState.ALIVE))
        ]

    def _candidates(self) -> Sequence[NodeId]:
        """Who could keep a second copy: another zone first, then who has the most room."""
        members, views = self._ledger.state.members, self._sights()
        mine = members[self._me].zone if self._me in members else ""

        def rank(node_id: NodeId) -> tuple[bool, float, NodeId]:
            record = views[node_id].record
            room = record.disk_free_bytes if record is not None else -inf
            return (members[node_id].zone == mine, -room, node_id)

        return sorted((node for node in self._alive() if node != self._me), key=rank)

    def holds(self, node_id: NodeId, bundle: str) -> bool:
        """Return whether this node has a bundle, or another one says that it has."""
        if node_id == self._me:
            return self._store.has(bundle)
        state, record = self._ledger.state, self._sights()[node_id].record
        if state.applied != self._holdings_index:
            self._holdings_index = state.applied
            self._holdings.set_needed(needed_bundles(state.apps, state.releases))
        return record is not None and self._holdings.holds(record, bundle)

    def _lonely(self) -> list[str]:
        """Bundles of current releases, and of those that a failed rollout would return to, that lie here while too few
        others alive say that they have them.

        Beyond the second copy the first holder by name alone sees to it, or all would at once.
        """
        state, alive = self._ledger.state, self._alive()
        always_on = sum(member.is_always_on for member in state.active_members().values())
        wanted = min(COPIES_OF_FIVE if always_on >= FIVE else COPIES, len(alive))
        needed = needed_bundles(state.apps, state.releases)
        lonely = []
        for bundle in sorted(bundle for bundle in needed if self._store.has(bundle)):
            holders = [node for node in alive if self.holds(node, bundle)]
            if len(holders) < wanted and (len(holders) < COPIES or holders[0] == self._me):
                lonely.append(bundle)
        return lonely

    def _source_debt(self, holders: Sequence[NodeId]) -> str:
        shortage = source_shortage(self._ledger.state.active_members(), holders)
        cure = "it will be copied as soon as another node is available"
        return f"the source is stored on {shortage}; {cure}" if shortage else ""


def parse_manifest(text: str) -> Manifest:
    """Parse an app.yaml, loading the reader on first use: PyYAML costs 2 MiB and only deploys need it."""
    from scheduler.manifest.manifest_reader import parse

    return parse(text)


def _no_app(name: str) -> MissingError:
    return MissingError(f"app {name!r} not found", hint="run `freecloud apps list` to see all apps")


def _volume_lines(view: ClusterView, app: App) -> list[str]:
    manifest = view.manifest_of(app.name, app.current)
    record = None if manifest is None else view.volumes.get(manifest.volume_app)
    if record is None or not concerns_replication(view, record):
        return []
    from scheduler.planning.replication_texts import explain

    return explain(view, record)


def _replica_line(view: ClusterView, assignment: Assignment) -> str:
    report = view.report(assignment)
    condition = condition_of(view, assignment)
    if condition is Condition.GONE:
        how = "lost with its node"
    elif view.is_asleep(assignment.node):
        how = "asleep with its node"
    elif condition is Condition.UNSEEN:
        how = "not reporting"
    elif report is None:
        how = "assigned but not started yet"
    else:
        times = f", restarted {report.restarts} times" if report.restarts > 1 else ""
        how = report.health.value + times + (f": {report.detail}" if report.detail else "")
    where = view.name_of(assignment.node)
    return f"{assignment.replica_id} on {where} is {how}; placement: {assignment.reason}"
