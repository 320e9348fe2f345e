"""The leader's loop that deletes a removed app's secrets and settings once it holds no data."""

from __future__ import annotations

from math import inf
from typing import TYPE_CHECKING

import trio

from consensus.ledger.leadership import Term, while_leading
from daemon.backup import MARKER as RESTORE_MARKER
from daemon.cluster.leader_wait import change_deadline
from daemon.cluster.member_status import observed
from daemon.deploys.components import AppComponents
from daemon.deploys.removed import PREFIX
from mesh.errors import DamagedError, FreecloudError

if TYPE_CHECKING:
    from daemon.deploys.removed.records import RemovedApp

INTERVAL_S = 15.0
"""The time between two looks. A record goes at the second look that finds it unneeded."""


async def expire_records(services: AppComponents) -> None:
    """Delete the records that are no longer needed while this node leads, until cancelled."""
    wait = services.change_signal.reader()

    async def lead(term: Term) -> None:
        expiry, failure = Expiry(services), ""
        while term.is_current():
            if not any(name.startswith(PREFIX) for name in services.ledger.state.secrets):
                await wait(inf)
                await trio.sleep(1.0)  # a busy mesh signals a change with every Raft entry
                continue
            try:
                await expiry.look()
                failure = ""
            except FreecloudError as error:
                if failure != str(error):
                    services.events.add("app.expiry-failed", f"cannot check the data of removed apps: {error}")
                failure = str(error)
            await trio.sleep(INTERVAL_S)

    await while_leading(services.ledger, wait, lead)


class Expiry:
    """Deletes a record that two looks in a row find unneeded, which leaves a node time to record a late volume."""

    def __init__(self, services: AppComponents) -> None:
        self._services = services
        self._unneeded: dict[str, bytes] = {}  # by app, the mark of its record at the last look

    async def look(self) -> None:
        from daemon.deploys.removed.records import delete_removed

        services, earlier = self._services, self._unneeded
        self._unneeded = {}
        for name in await self._find_unneeded():
            mark = self._mark(name)
            if earlier.get(name) == mark:
                await delete_removed(services, name)
            else:
                self._unneeded[name] = mark

    def _mark(self, name: str) -> bytes:
        record = self._services.ledger.state.secrets.get(PREFIX + name)
        return b"" if record is None else record.mark

    async def _find_unneeded(self) -> list[str]:
        from daemon.deploys.removed.inventory import take_inventory
        from daemon.deploys.removed.records import recorded_names

        services, state = self._services, self._services.ledger.state
        names = [name for name in recorded_names(state) if name in state.apps or not self._has_volume_or_database(name)]
        if not names:
            return []
        await services.ledger.read_barrier(deadline=change_deadline(services))
        if RESTORE_MARKER in state.secrets:  # the data may follow the records
            return []
        inventory, unneeded = await take_inventory(services), []
        for name in names:
            if name in state.apps:
                is_needed = self._is_being_removed(name)
            else:
                is_needed = bool(inventory.holdings(name)) or self._may_get_data(inventory.records.get(name))
            if not is_needed:
                unneeded.append(name)
        return unneeded

    def _has_volume_or_database(self, name: str) -> bool:
        """Check for the usual data, which needs no read barrier and no decryption."""
        state = self._services.ledger.state
        return name in state.volumes.apps or state.postgres.database_of(name) is not None

    def _is_being_removed(self, name: str) -> bool:
        """Check whether the record of an existing app is its own, and not that of an earlier app of that name."""
        from daemon.deploys.removed.records import read_removed

        try:
            record = read_removed(self._services, name)
        except DamagedError:
            return False
        if record is None:
            return False
        release = self._services.ledger.state.releases.get((name, record.release.number))
        return release is not None and release.created_ms == record.release.created_ms

    def _may_get_data(self, record: RemovedApp | None) -> bool:
        """Check whether a replica has not ended yet, or a trusted node that had one is away."""
        from daemon.deploys.removed.inventory import is_ending

        if record is None:
            return False
        members = self._services.ledger.state.active_members()
        trusted = [node for node in record.nodes if node in members and members[node].trusted]
        is_away = any(observed(self._services, node).state != "alive" for node in trusted)
        return is_away or is_ending(self._services, record)
