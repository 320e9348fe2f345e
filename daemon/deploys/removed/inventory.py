"""Reads the records of removed apps, and looks for their tables and files."""

from __future__ import annotations

import logging
from collections.abc import Collection, Mapping

import trio

from daemon.cluster.member_status import observed
from daemon.deploys.components import AppComponents
from daemon.deploys.removed import PREFIX
from daemon.deploys.removed.holdings import Inventory
from daemon.deploys.removed.records import RemovedApp, keyed_buckets, read_removed, recorded_names
from daemon.deploys.removed.tables import read_app_tables
from mesh.errors import DamagedError, MissingError

logger = logging.getLogger(__name__)

ENDING_S = 30.0
"""The longest wait of a deploy for the replicas of a removed app of that name."""

LOOK_S = 1.0


async def take_inventory(services: AppComponents, previewed: Collection[RemovedApp] = ()) -> Inventory:
    """Look at the data of all removed apps, and of those whose removal is previewed. Call it after a read barrier."""
    state, records = services.ledger.state, {each.name: each for each in previewed}
    for name in recorded_names(state):
        try:
            if name not in state.apps and (record := read_removed(services, name)) is not None:
                records[name] = record
        except DamagedError as error:  # its data is listed as if it had no record, and `status` warns
            logger.debug("the secrets and settings of the removed app %s are lost: %s", name, error)
    buckets = {bucket for record in records.values() for bucket in record.buckets}
    for record in records.values():  # it may share the bucket of an app of its project
        if record.manifest.project:
            buckets |= {bucket for app in state.apps for bucket in keyed_buckets(state, app)}
            break
    filled = await _filled_buckets(services, buckets)
    return Inventory(state, records, await read_app_tables(services.instances), filled)


async def _filled_buckets(services: AppComponents, names: Collection[str]) -> Mapping[str, list[str]]:
    """Return those of these buckets that have files or old copies, each with the users' access keys that name it."""
    if not names:
        return {}
    from daemon.files.s3 import USER_KEY
    from daemon.files.s3.keys import KeyStore
    from storage.objects.old_copies import find_bucket

    store, filled = KeyStore(services.ledger, services.keys), {}
    keys = [store.read(record) for record in store.records() if record.name.startswith(USER_KEY)]
    for name in sorted(names):
        await services.files.refresh(name)
        try:
            bucket = find_bucket(services.files, name)
        except MissingError:
            continue
        if bucket.kept_count:
            filled[name] = [f"the access key {key.access_key_id}" for key in keys if name in (key.buckets or ())]
    return filled


async def find_removed(services: AppComponents, name: str) -> RemovedApp | None:
    """Return the record of a removed app that still holds data. A deploy of that name takes over both."""
    state = services.ledger.state
    if name in state.apps or PREFIX + name not in state.secrets:
        return None
    inventory = await take_inventory(services)
    record = inventory.records.get(name)
    if record is None or inventory.holdings(name):
        return record
    if not (record.secrets or record.settings) or not is_ending(services, record):
        return None
    await wait_until_ended(services, record)  # its node may yet find data in the replica's folder
    return record if (await take_inventory(services)).holdings(name) else None


def is_ending(services: AppComponents, record: RemovedApp) -> bool:
    """Check whether a node that is up still has a replica of a removed app, or has yet to set its files aside."""
    if any(each.app == record.name for each in services.ledger.state.assignments.values()):
        return True
    for node in record.nodes:
        seen = observed(services, node)
        if seen.record is None or seen.state != "alive":
            continue
        apps = {each.app for each in seen.record.replicas} | {each.app for each in seen.record.kept_folders}
        if record.name in apps:
            return True
    return False


async def wait_until_ended(services: AppComponents, record: RemovedApp) -> None:
    """Wait for the end of a removed app's replicas, for at most `ENDING_S`."""
    with trio.move_on_after(ENDING_S):
        while is_ending(services, record) and record.name not in services.ledger.state.apps:
            with trio.move_on_after(LOOK_S):
                await services.change_signal.wait_after(services.change_signal.count)
