"""Keeps a standalone node's folder up to date, on a keeper of the remote.

Each pass uploads the missing sources, replaces the index, records the contents in the cluster state, and then deletes
what is no longer listed. A reader therefore never finds an index whose objects are yet to come.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing, suppress
from dataclasses import replace
from math import inf

import trio

from consensus.ledger.features.standalone import Contents, ForgetFolder, RecordContents, for_standalone
from daemon.base.clock import deadline_in
from daemon.cluster.core import NodeCore
from daemon.edge.standalone.build_collector import BuildCollector, describe
from daemon.edge.standalone.folder import Bucket, FolderWriter, empty_folder
from daemon.edge.standalone.index import PART_BYTES, Index, cut, seal_index
from daemon.edge.standalone.wanted import Wanted, may_return, wanted_for
from daemon.secrets.sealed_secrets import SealedSecrets
from mesh.added_fields import at_level
from mesh.backoff import Backoff
from mesh.errors import FreecloudError
from mesh.levels import MINIMUM_LEVEL
from mesh.names import NodeId
from mesh.security.identity import encrypt_to
from scheduler.bundles.transfer import BundleExchange

COMMIT_S = 10.0
SOURCE_S = 300.0
SETTLE_S = 0.1
RETRY_FIRST_S, RETRY_MAX_S = 1.0, 300.0

CHECK_EVERY_S = 24 * 3600.0
"""An unchanged folder is listed and its index rewritten this often, in case the bucket has lost something."""

TAKEOVER_S = 30.0
"""The least time between two repairs after another keeper's writes, so that two keepers do not race."""

LAST_WRITE_S = 2.0
"""The time for a cancelled upload to reach the bucket, before its folder is emptied."""


class Publisher:
    """Writes one node's folder.

    Args:
        room_bytes: Returns the space that the remote's cap leaves for this folder.
    """

    def __init__(
        self, core: NodeCore, node_id: NodeId, bucket: Bucket, bundles: BundleExchange, room_bytes: Callable[[], int]
    ) -> None:
        state = core.ledger.state
        self._core = core
        self._node_id = node_id
        self._folder = folder = state.standalone.nodes[node_id]
        self._public_key = state.members[node_id].public_key
        self._bundles = bundles
        self._room_bytes = room_bytes
        self._writer = FolderWriter(bucket, folder.remote, folder.name, folder.contents.objects, room_bytes)
        self._recorded = folder.contents  # the last record that this keeper made or took over
        self._derived: tuple[int, Wanted] | None = None  # with `LedgerState.change_count` at that time
        self._check_at = self._takeover_at = -inf
        self._replicas: dict[int, str] = {}
        self._builds = BuildCollector(
            core,
            node_id,
            folder.name,
            self._writer,
            contents=self._contents,
            replicas=lambda: self._replicas,
            doubt=self._doubt,
        )

    async def run(self) -> None:
        """Follow the cluster state and the node until cancelled."""
        wait, backoff = self._core.change_signal.reader(), Backoff(RETRY_FIRST_S, RETRY_MAX_S)
        failed_for: object = None
        retry_at = -inf
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._builds.run)
            while True:
                cause = self._cause()
                if cause is not None and (cause != failed_for or trio.current_time() >= retry_at):
                    if await self._pass():
                        failed_for, retry_at = None, -inf
                        backoff.reset()
                    else:
                        failed_for, retry_at = self._cause(), deadline_in(backoff.failed())
                else:
                    await wait(self._check_at if cause is None else retry_at)
                await trio.sleep(SETTLE_S)

    def _contents(self) -> Contents:
        folder = self._core.ledger.state.standalone.nodes.get(self._node_id)
        return folder.contents if folder is not None and folder.name == self._folder.name else Contents()

    def _doubt(self) -> None:
        self._check_at = -inf

    def _wanted(self) -> Wanted:
        state = self._core.ledger.state
        if self._derived is None or self._derived[0] != state.change_count:
            decrypt = SealedSecrets(self._core.ledger, self._core.keys).plain
            self._derived = state.change_count, wanted_for(state, self._node_id, decrypt)
            self._replicas = self._derived[1].replicas
        return self._derived[1]

    def _next(self, wanted: Wanted) -> Contents:
        """Return the record for an index of these orders and of the objects that are uploaded now."""
        builds, apps = self._builds, set(wanted.replicas.values())
        objects, state = self._writer.objects, self._core.ledger.state
        for name, saved in list(objects.items()):
            if not (name in wanted.sources or saved.app in apps or may_return(state, self._node_id, saved.app)):
                del objects[name]
        builds.built &= wanted.replicas.keys()
        listed, built = tuple(objects[name] for name in sorted(objects)), tuple(sorted(builds.built))
        me = self._core.identity.node_id
        return Contents(wanted.digest, me, listed, built, builds.is_configured, "", builds.problem)

    def _cause(self) -> object:
        """Return None if there is nothing to do. Otherwise return a value that changes when a retry may go better."""
        if self._contents() != self._recorded:
            self._check_at = min(self._check_at, self._takeover_at)
        try:
            contents = self._next(self._wanted())
        except FreecloudError as error:
            return error.what
        if contents == self._recorded and trio.current_time() < self._check_at:
            return None
        return contents, self._room_bytes(), self._core.ledger.leader

    async def _pass(self) -> bool:
        """Update the folder, or record why that fails. Return whether it is up to date."""
        try:
            await self._core.ledger.read_barrier(deadline=deadline_in(COMMIT_S))
        except FreecloudError:
            return False  # this node's orders may be older than the bucket's, and `status` reports the missing quorum
        try:
            return await self._publish()
        except FreecloudError as error:
            self._doubt()
            with suppress(FreecloudError):  # the quorum was lost meanwhile
                await self._record(replace(self._contents(), problem=describe(error)))
            return False

    async def _publish(self) -> bool:
        if is_checked := trio.current_time() >= self._check_at:
            await self._check()
        state = self._core.ledger.state
        assert state.mesh is not None, "it has a standalone node"
        mesh, applied, wanted = state.mesh, state.applied, self._wanted()
        self._next(wanted)  # the objects that it drops make room
        problem = await self._upload_sources(wanted)
        contents, old = replace(self._next(wanted), problem=problem), self._recorded
        if is_changed := is_checked or (contents.digest, contents.objects) != (old.digest, old.objects):
            index = Index(
                mesh.mesh_id, self._node_id, mesh.epoch, applied, wanted.orders, wanted.locks, contents.objects
            )
            level = max(MINIMUM_LEVEL, state.members[self._node_id].feature_level)  # it may stay below the mesh's
            index = at_level(replace(index, dependencies=wanted.dependencies), level)
            await self._writer.put_index(seal_index(index, self._core.identity, self._public_key))
        await self._record(contents)
        if is_changed:
            await self._writer.sweep(contents.objects)
        return not problem

    async def _check(self) -> None:
        """Take over what another keeper has recorded, and drop the objects that the bucket has lost."""
        if (contents := self._contents()) != self._recorded:
            self._writer.objects |= {each.name: each for each in contents.objects}
            self._builds.built |= set(contents.built)
            self._builds.is_configured, self._recorded = contents.is_configured, contents
            self._builds.ask_again()
        if any(each.app for each in await self._writer.drop_lost()):
            self._builds.built.clear()
            self._builds.ask_again()
        self._check_at, self._takeover_at = deadline_in(CHECK_EVERY_S), deadline_in(TAKEOVER_S)

    async def _upload_sources(self, wanted: Wanted) -> str:
        """Return the first failure. The index is replaced even then, because its orders may withdraw an app."""
        problems = []
        for bundle in sorted(wanted.sources - self._writer.objects.keys()):
            try:
                async with aclosing(self._sealed_source(bundle)) as parts:
                    await self._writer.upload(bundle, "", parts)
            except FreecloudError as error:
                problems.append(f"cannot save an app's source: {describe(error)}")
        return problems[0] if problems else ""

    async def _sealed_source(self, bundle: str) -> AsyncGenerator[bytes]:
        source = self._bundles.read(bundle, deadline=deadline_in(SOURCE_S))
        async with aclosing(source) as pieces, aclosing(cut(pieces, PART_BYTES)) as parts:
            async for part in parts:
                yield encrypt_to(self._public_key, part)

    async def _record(self, contents: Contents) -> None:
        ledger, before = self._core.ledger, self._contents()
        if contents != before:
            change = RecordContents(self._node_id, self._folder.name, contents)
            committed = await ledger.propose(for_standalone(change), deadline=deadline_in(COMMIT_S))
            await ledger.wait_index(committed.index, deadline=deadline_in(COMMIT_S))
        if contents.problem and not before.problem:
            name = ledger.state.members[self._node_id].name
            self._core.events.add("standalone.failed", f"cannot update the bucket of {name}: {contents.problem}")
        self._recorded = contents


async def delete_folder(core: NodeCore, bucket: Bucket, folder: str) -> None:
    """Empty a folder that is no longer used, and then forget it. Try until that succeeds."""
    backoff, is_reported = Backoff(RETRY_FIRST_S, RETRY_MAX_S), False
    while True:
        try:
            await empty_folder(bucket, folder)
            await trio.sleep(LAST_WRITE_S)
            await empty_folder(bucket, folder)
            await core.ledger.propose(for_standalone(ForgetFolder(folder)), deadline=deadline_in(COMMIT_S))
            return
        except FreecloudError as error:
            if not is_reported:
                core.events.add("standalone.failed", f"cannot delete a former node's objects: {describe(error)}")
            is_reported = True
        await trio.sleep(backoff.failed())
