"""The record of a release that an app's processes still have to follow, and the leader's loop that finishes it.

The record is an internal secret. A deploy writes it before the main app's release, and deletes it after the last
process. If the deploy is cancelled or its node dies, the record stays, and the leader continues from it.
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from dataclasses import asdict, field
from functools import partial

import trio

from consensus.ledger.records import ReleaseState
from daemon.apps.projects import UNFINISHED_PREFIX
from daemon.cluster.leader_wait import change_deadline
from daemon.deploys.components import AppComponents
from daemon.secrets.records import change_secret, delete_secret, read_secret
from mesh.dataclass import dataclass
from mesh.errors import DamagedError, FreecloudError

PAUSE_S = 0.5
"""The time between two looks at the records, because a busy mesh signals a change with every Raft entry."""

RETRY_S = 10.0


@dataclass(frozen=True, slots=True)
class Unfinished:
    """The decisions of one deploy. After a rollback, the record has only defaults."""

    before: int = 0  # the main app's release to return to if a process fails; 0 for none
    new: Sequence[str] = ()  # the apps that may be created
    adopted: Sequence[str] = ()  # the separate apps that may become processes
    secrets: Mapping[str, str | None] = field(default_factory=dict, repr=False)  # those that the deploy replaces


def read_unfinished(services: AppComponents, main: str) -> Unfinished | None:
    try:
        record = read_secret(services.ledger, services.keys, UNFINISHED_PREFIX + main)
    except DamagedError:  # the processes that exist can still follow
        return Unfinished()
    return None if record is None else Unfinished(**json.loads(record))


async def write_unfinished(services: AppComponents, main: str, record: Unfinished) -> None:
    name, encoded = UNFINISHED_PREFIX + main, json.dumps(asdict(record), ensure_ascii=False).encode()
    await change_secret(services.ledger, services.keys, name, lambda _: encoded, deadline=change_deadline(services))


async def delete_unfinished(services: AppComponents, main: str) -> None:
    await delete_secret(services.ledger, UNFINISHED_PREFIX + main, deadline=change_deadline(services))


def is_due(services: AppComponents, main: str) -> bool:
    """Check whether an app has a record, and is stable or gone."""
    state = services.ledger.state
    is_settled = main not in state.apps or state.apps[main].state is ReleaseState.STABLE
    return is_settled and UNFINISHED_PREFIX + main in state.secrets


async def finish_releases(services: AppComponents) -> None:
    """While this node leads, make processes follow the releases that no deploy attends to. Runs until cancelled."""
    busy: set[str] = set()

    async def finish(main: str) -> None:
        from daemon.deploys.processes.following import finish_release

        failure = ""
        try:
            while services.ledger.is_leader and is_due(services, main):
                try:
                    await finish_release(services, main)
                except FreecloudError as error:
                    if failure != (failure := str(error)):
                        services.events.add("deploy.failed", f"the processes of {main} cannot follow it yet: {error}")
                    await trio.sleep(RETRY_S)
        finally:
            busy.discard(main)

    while True:
        seen = services.change_signal.count
        names = services.ledger.state.secrets if services.ledger.is_leader else ()
        for main in [name.removeprefix(UNFINISHED_PREFIX) for name in names if name.startswith(UNFINISHED_PREFIX)]:
            if main not in busy and is_due(services, main):
                busy.add(main)
                services.tasks.start("processes", partial(finish, main), restarts=False)
        await services.change_signal.wait_after(seen)
        await trio.sleep(PAUSE_S)
