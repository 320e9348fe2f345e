"""Fetches a standalone node's encrypted builds over its link, for the keeper to upload. Nothing here decrypts them."""

from __future__ import annotations

import re
from collections.abc import AsyncGenerator, Callable, Mapping
from contextlib import aclosing
from dataclasses import replace
from math import inf

import trio

from consensus.ledger.features.standalone import Contents
from daemon.base.clock import deadline_in
from daemon.cluster.core import NodeCore
from daemon.edge.standalone.folder import FolderWriter
from daemon.edge.standalone.index import NAME_BYTES, PART_BYTES, SEAL_BYTES, cut
from daemon.edge.standalone.messages import (
    BUILD_BYTES_MAX,
    BUILDS_MAX,
    FETCH_BUILD,
    LIST_BUILDS,
    PROBLEM_CHARS_MAX,
    BuildList,
    FetchBuild,
    ListBuilds,
)
from daemon.edge.untrusted.reports import TokenBucket
from gossip.record import ReplicaHealth
from mesh.backoff import Backoff
from mesh.errors import ExhaustedError, FreecloudError, ProtocolError, RefusedError
from mesh.names import NodeId

LIST_S = 90.0
FETCH_S = 1800.0
RETRY_FIRST_S, RETRY_MAX_S = 2.0, 1800.0

ROUNDS_BURST, ROUND_EVERY_S = 30, 20.0
"""An untrusted node decides how often its replicas change, and each round may upload."""

STOPPING_FIRST_S, STOPPING_S_MAX = 10.0, 600.0
"""A withdrawn replica uses its build until it exits, which no event signals. The node is asked again for this long."""


class BuildCollector:
    """Keeps the builds in one folder equal to those that its node uses.

    It asks the node only after the link, its replicas or the index have changed, so an idle node costs no traffic.

    Args:
        contents: Returns the cluster state's record of the folder.
        replicas: Returns the app of each ordered replica, by assignment index.
        doubt: Asks for the folder to be checked and its index to be rewritten.
    """

    def __init__(
        self,
        core: NodeCore,
        node_id: NodeId,
        folder: str,
        writer: FolderWriter,
        *,
        contents: Callable[[], Contents],
        replicas: Callable[[], Mapping[int, str]],
        doubt: Callable[[], None],
    ) -> None:
        self.built = set(contents().built)
        self.is_configured = contents().is_configured
        self.problem = contents().node_problem
        self._core = core
        self._node_id = node_id
        self._folder = folder
        self._writer = writer
        self._contents = contents
        self._replicas = replicas
        self._doubt = doubt
        self._asked_for: object = None
        self._ordered: set[int] = set()
        self._withdrawn_at = -inf

    def ask_again(self) -> None:
        self._asked_for = None

    async def run(self) -> None:
        """Follow the node until cancelled."""
        wait, backoff = self._core.change_signal.reader(), Backoff(RETRY_FIRST_S, RETRY_MAX_S)
        pace, retry_at = TokenBucket(ROUNDS_BURST, ROUND_EVERY_S), inf
        while True:
            cause = self._cause()
            if cause is None or (cause == self._asked_for and trio.current_time() < retry_at):
                await wait(inf if cause is None else retry_at)
                continue
            self._asked_for = cause
            if await self._round():
                backoff.reset()
                retry_at = self._recheck_at()
            else:
                retry_at = deadline_in(backoff.failed())
            self._core.change_signal.notify()
            await trio.sleep_until(pace.take(trio.current_time()))

    def _recheck_at(self) -> float:
        """Return when to ask whether a withdrawn replica has released its build. The pauses double."""
        now, ordered = trio.current_time(), set(self._replicas())
        if self._ordered - ordered:
            self._withdrawn_at = now
        self._ordered, waited_s = ordered, now - self._withdrawn_at
        return now + max(STOPPING_FIRST_S, waited_s) if waited_s < STOPPING_S_MAX else inf

    def _cause(self) -> object:
        """Return a value that changes when the node should be asked again, or None while it cannot be asked."""
        link_at, contents = self._core.peers.linked_since(self._node_id), self._contents()
        view = self._core.views.view().get(self._node_id)
        if link_at is None or view is None or view.record is None or not contents.digest:
            return None
        healthy = [each.assignment_index for each in view.record.replicas if each.health is ReplicaHealth.HEALTHY]
        return link_at, healthy, len(view.record.replicas), contents.digest, contents.objects, contents.problem

    async def _round(self) -> bool:
        """Ask the node, and upload what is new. Return False to be called again after a pause."""
        request = ListBuilds(tuple(each.name for each in self._contents().objects if each.app))
        try:
            answer = await self._core.peers.call(self._node_id, LIST_BUILDS, request, deadline=deadline_in(LIST_S))
        except RefusedError:
            self.is_configured = False
            return True
        except FreecloudError as error:
            if self._node_id in self._core.peers.linked():
                self.problem = f"the node does not list its builds: {describe(error)}"
            return False
        self.is_configured = answer.folder == self._folder
        if not self.is_configured:
            return True
        problems = await self._save(answer)
        if answer.problem:
            problems.insert(0, f"the node reports: {_printable(answer.problem)}")
            self._doubt()
        self.problem = problems[0] if problems else ""
        return not problems

    async def _save(self, answer: BuildList) -> list[str]:
        """Bring the writer's builds and `built` up to date. Return the problems."""
        objects, replicas = self._writer.objects, self._replicas()
        used = {name: app for name, app in answer.builds if app in replicas.values()}
        if len(used) > BUILDS_MAX or not all(re.fullmatch("[!-~]{1,128}", name) for name in used):
            return [f"the node lists more than {BUILDS_MAX} builds, or one with an invalid name"]
        settled = set(replicas.values()) - {app for index, app in replicas.items() if index not in answer.ready}
        for name, saved in list(objects.items()):
            if saved.parts[:NAME_BYTES] in answer.refused:
                del objects[name]
                self.built.clear()  # apps may share it, and a replica that is still building lists nothing
            elif saved.app in settled and name not in used:
                del objects[name]
            elif saved.app and name in used:
                objects[name] = replace(saved, app=used[name])
        lacking = {app for name, app in used.items() if name not in objects}
        self.built -= {index for index, app in replicas.items() if app in lacking}
        problems: dict[str, str] = {}
        for name, app in used.items():
            try:
                if name not in objects:
                    await self._upload(name, app)
            except FreecloudError as error:
                problems[app] = f"cannot save the build of {app}: {describe(error)}"
        self.built |= {index for index, app in replicas.items() if index in answer.ready and app not in problems}
        return list(problems.values())

    async def _upload(self, name: str, app: str) -> None:
        if sum(bool(each.app) for each in self._writer.objects.values()) >= 2 * BUILDS_MAX:
            raise ExhaustedError(f"the bucket already has {2 * BUILDS_MAX} builds of this node")
        async with aclosing(self._fetch(name)) as pieces, aclosing(cut(pieces, PART_BYTES + SEAL_BYTES)) as parts:
            await self._writer.upload(name, app, parts)

    async def _fetch(self, name: str) -> AsyncGenerator[bytes]:
        peers, received, total = self._core.peers, 0, 0
        async with peers.stream(self._node_id, FETCH_BUILD, FetchBuild(name), deadline=deadline_in(FETCH_S)) as pieces:
            async for piece in pieces:
                received, total = received + len(piece.content), piece.total_bytes
                if max(received, total) > BUILD_BYTES_MAX:
                    raise ExhaustedError(f"it is larger than {BUILD_BYTES_MAX >> 20} MiB")
                self._writer.check_room(total)
                yield piece.content
        if received != total:
            raise ProtocolError(f"the node sent {received} of its {total} bytes")


def describe(error: FreecloudError) -> str:
    """Return an error as one line. A node or a bucket's host may have chosen its text."""
    text = _printable(": ".join(filter(None, (error.what, error.why))))
    return f"{text}; {_printable(error.hint)}" if error.hint else text


def _printable(text: str) -> str:
    return "".join(each if each.isprintable() else " " for each in text[:PROBLEM_CHARS_MAX])
