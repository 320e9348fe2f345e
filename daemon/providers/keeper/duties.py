"""Background work with the hosting-provider credentials that this node can decrypt.

It rotates the credentials, and watches the providers' logs for sleeping nodes that ask to be connected.
"""

from __future__ import annotations

from math import inf

import trio

from consensus.ledger.features.vault import VaultEntry
from daemon.base.children import Child, Message
from daemon.base.clock import wall_ms
from daemon.cluster.core import NodeCore
from daemon.edge.sleep.service import SleepService
from daemon.providers.keeper.notices import due_ms, restored_login
from daemon.providers.keeper.process import start_child
from daemon.providers.keeper.service import Keeper
from daemon.secrets.unlocked import UNLOCK_S
from mesh.backoff import Backoff
from mesh.errors import DeadlineError, FreecloudError, RefusedError
from scheduler.providers import rotation_policy as policy
from scheduler.providers.catalog import PROVIDERS

ROTATE_S_MAX = 600.0
RETRY_S_MIN, RETRY_S_MAX = 60.0, 6 * 3600.0
RESTART_S_MIN, RESTART_S_MAX = 1.0, 300.0
TAKE_OVER_S = 60.0
"""A rotation that another process began is left alone until its entry has been unchanged for this long."""

AFTER_UNLOCK_S = 3.0
"""The dashboard unlocks a node in order to start a task, and that task goes first."""

CHECK_S_MAX = 3600.0
"""Timers stop during a suspend, and the wall clock can be set."""

SETTLE_S = 0.2
"""A busy ledger signals many changes a second."""


class Duties:
    def __init__(self, core: NodeCore, keeper: Keeper, sleep: SleepService) -> None:
        self._rotations = _Rotations(core, keeper)
        self._watcher = _Watcher(core, sleep)

    async def run(self) -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._rotations.run)
            nursery.start_soon(self._watcher.run)

    async def stop_unlocked_work(self) -> None:
        await self._rotations.stop_unlocked_work()

    def warnings(self) -> list[str]:
        return [*self._rotations.warnings(), *self._watcher.warnings()]


class _Attempts:
    """The retry state of this node's attempts to rotate one hosting provider's credential."""

    def __init__(self, issued_ms: int) -> None:
        self.issued_ms = issued_ms
        self.not_before = 0.0
        self.backoff = Backoff(RETRY_S_MIN, RETRY_S_MAX)
        self.revision = 0  # the last one seen of an unfinished rotation
        self.failure = ""


class _Rotations:
    def __init__(self, core: NodeCore, keeper: Keeper) -> None:
        self._core = core
        self._keeper = keeper
        self._attempts: dict[str, _Attempts] = {}
        self._unlocked: tuple[trio.CancelScope, trio.Event] | None = None

    async def run(self) -> None:
        wait = self._core.change_signal.reader()
        while True:
            wake_at = inf
            for name in sorted(PROVIDERS):
                if (start_at := self._start_at(name)) <= trio.current_time():
                    await self._rotate(self._core.ledger.state.vault.entries[name])
                wake_at = min(wake_at, start_at)
            await wait(wake_at)
            await trio.sleep(SETTLE_S)

    async def stop_unlocked_work(self) -> None:
        if self._unlocked is not None:
            scope, ended = self._unlocked
            scope.cancel()
            await ended.wait()

    def warnings(self) -> list[str]:
        return [each.failure for name, each in sorted(self._attempts.items()) if each.failure and self._is_due(name)]

    def _is_due(self, name: str) -> bool:
        entry = self._core.ledger.state.vault.entries.get(name)
        is_same = entry is not None and entry.issued_ms == self._attempts[name].issued_ms
        return is_same and self._remaining_s(name) <= 0

    def _remaining_s(self, name: str) -> float:
        """Return the time until an entry is due for a rotation that needs no user."""
        state = self._core.ledger.state
        entry = state.vault.entries.get(name)
        if entry is None or not policy.is_automatic(PROVIDERS[name], entry.kind, entry.rotation):
            return inf
        if restored_login(entry) in state.secrets:
            return inf
        due = due_ms(state, entry)
        return inf if due is None else (due - wall_ms()) / 1000

    def _start_at(self, name: str) -> float:
        """Return the time at which to rotate an entry or to look at it again."""
        core, now, remaining_s = self._core, trio.current_time(), self._remaining_s(name)
        entry = core.ledger.state.vault.entries.get(name)
        if entry is None or remaining_s == inf or not (self._keeps(entry) or core.vault_key.remaining_s()):
            return inf
        if remaining_s > 0:
            return now + min(remaining_s + SETTLE_S, CHECK_S_MAX)
        if self._keeper.has_running_task():  # it may use, rotate or revoke this token; its end signals a change
            return inf
        if (pause_s := core.vault_key.remaining_s() - UNLOCK_S + AFTER_UNLOCK_S) > 0:
            return now + pause_s
        if core.ledger.leader is None:
            return now + RETRY_S_MIN
        attempts = self._attempts.get(name)
        if attempts is None or attempts.issued_ms != entry.issued_ms:
            attempts = self._attempts[name] = _Attempts(entry.issued_ms)
        if entry.rotation in policy.UNFINISHED and attempts.revision != entry.revision:
            attempts.revision, attempts.not_before = entry.revision, max(attempts.not_before, now + TAKE_OVER_S)
        return attempts.not_before

    def _keeps(self, entry: VaultEntry) -> bool:
        return self._core.identity.node_id in entry.keepers

    async def _rotate(self, entry: VaultEntry) -> None:
        attempts, title, note = self._attempts[entry.name], PROVIDERS[entry.name].title, self._core.events.add
        scope, ended = trio.CancelScope(), trio.Event()
        self._unlocked = None if self._keeps(entry) else (scope, ended)
        try:
            with scope:
                result = await self._run_child(entry)
                attempts.failure = ""
                if result["outcome"] != "unchanged":
                    note(
                        "vault.rotated", "; ".join([f"{result['outcome']} the {title} credential", *result["notices"]])
                    )
        except FreecloudError as error:
            if isinstance(error, RefusedError) and error.stable_code.startswith("provider."):
                attempts.backoff.skip_to_max()
            if error.stable_code != "rotation.busy":
                attempts.failure = f"automatic rotation of the {title} credential failed: {error}"
                note("vault.rotation-failed", attempts.failure)
        finally:
            self._unlocked = None
            ended.set()
        attempts.not_before = trio.current_time() + attempts.backoff.failed()

    async def _run_child(self, entry: VaultEntry) -> Message:
        job = {"job": "rotate", "provider": entry.name, "issued_ms": entry.issued_ms}
        with trio.move_on_after(ROTATE_S_MAX):
            async with start_child(self._core, job, as_keeper=self._keeps(entry)) as child:
                result: Message = (await child.follow(lambda message: None))["result"]
                return result
        raise DeadlineError(f"it took longer than {ROTATE_S_MAX:.0f} s")


class _Watcher:
    """Runs the child process that polls hosting providers' logs for wake-up requests from sleeping nodes.

    The child runs only while some node sleeps at a provider whose credential this node can decrypt.
    """

    def __init__(self, core: NodeCore, sleep: SleepService) -> None:
        self._core = core
        self._sleep = sleep
        self._troubles: dict[str, str] = {}  # by node name; "" stands for the child itself

    async def run(self) -> None:
        change_signal, backoff = self._core.change_signal, Backoff(RESTART_S_MIN, RESTART_S_MAX, stable_s=RESTART_S_MAX)
        while True:
            while not self._sleepers():
                await change_signal.wait_after(change_signal.count)
                await trio.sleep(SETTLE_S)
            started = trio.current_time()
            if error := await self._watch():
                self._report("", str(error))
                await trio.sleep(backoff.failed(trio.current_time() - started))
            else:
                self._troubles.clear()

    def warnings(self) -> list[str]:
        names = {node["name"] for node in self._sleepers()}
        return [text for name, text in sorted(self._troubles.items()) if name in names or (names and not name)]

    def _sleepers(self) -> list[Message]:
        core, found = self._core, []
        state = core.ledger.state
        for node_id in sorted(state.sleep.nodes):
            record = state.services.of_node(node_id)
            entry = state.vault.entries.get(record.provider) if record else None
            if record and entry and core.identity.node_id in entry.keepers and self._sleep.is_paused(node_id):
                fields = ("name", "provider", "workspace", "service_id", "service_name", "url")
                found.append(
                    {"id": node_id, "revision": entry.revision} | {one: getattr(record, one) for one in fields}
                )
        return found

    async def _watch(self) -> FreecloudError | None:
        """Run the child until no node sleeps, or return the reason why it ended."""
        try:
            async with start_child(self._core, {"job": "watch"}, as_keeper=True) as child:
                failure = None
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(self._send_lists, child, nursery.cancel_scope)
                    try:
                        await child.follow(lambda message: self._report(message["node"], message["trouble"]))
                    except FreecloudError as error:
                        failure = error
                    nursery.cancel_scope.cancel()
                return failure
        except FreecloudError as error:
            return error

    async def _send_lists(self, child: Child, scope: trio.CancelScope) -> None:
        wait, sent = self._core.change_signal.reader(), None
        while nodes := self._sleepers():
            if nodes != sent:
                await child.send({"nodes": nodes})
                sent = nodes
            await wait(inf)
            await trio.sleep(SETTLE_S)
        scope.cancel()

    def _report(self, name: str, trouble: str) -> None:
        if name:
            self._troubles.pop("", None)
        if not trouble:
            self._troubles.pop(name, None)
            return
        text = f"visitors cannot wake {name or 'sleeping nodes'} through this node: {trouble}"
        if name not in self._troubles:
            self._core.events.add("keeper.failed", text)
        self._troubles[name] = text
