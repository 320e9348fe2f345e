"""Adds, changes and removes remotes (external storage buckets for extra copies of file chunks), for the API."""

from __future__ import annotations

import re
from dataclasses import replace
from typing import Any

from consensus.ledger.features.standalone import ForgetFolder, for_standalone
from consensus.ledger.features.vault import DeleteEntry, for_vault
from daemon.base.clock import wall_ms
from daemon.cluster.core import NodeCore
from daemon.cluster.leader_wait import change_deadline
from daemon.documents.remotes import RemoteRemoved, RemoteSettings
from daemon.files.remotes.records import Records, RemoteRecord, change_records, read_records
from daemon.files.remotes.service import RemoteService
from daemon.web.validation import strings_of
from mesh.errors import ConflictError, ExhaustedError, MissingError, UsageError
from scheduler.providers.remote_entries import entry_of
from storage.backends.settings import check_settings

REMOTES_MAX = 8
CAP_BYTES_MIN = 1_000_000
SETTING_CHARS_MAX = 512
NAME = re.compile(r"[a-z][a-z0-9-]{0,31}")


async def add_remote(core: NodeCore, request: dict[str, Any]) -> RemoteSettings:
    """Add a remote whose credential is in the vault. With `dry_run`, only check the request and normalize it."""
    name, ledger = request["name"], core.ledger
    if not NAME.fullmatch(name):
        why = "it must have 1 to 32 lowercase letters, digits and hyphens, and begin with a letter"
        raise UsageError(f"invalid remote name {name[:40]!r}", why=why)
    settings = check_settings(request["kind"], strings_of(request, "settings"))
    if long := [key for key, value in settings.items() if len(value) > SETTING_CHARS_MAX]:
        raise UsageError(f"invalid {long[0]}", why=f"it is longer than {SETTING_CHARS_MAX} characters")
    _check_cap(request["cap_bytes"])
    await ledger.read_barrier(deadline=change_deadline(core))
    assert ledger.state.mesh is not None, "the read barrier has passed"
    prefix = f"freecloud/{ledger.state.mesh.mesh_id}/"
    record = RemoteRecord(name, request["kind"], settings, prefix, request["cap_bytes"], wall_ms())
    _with(read_records(core), record)
    if request.get("dry_run"):
        return record.describe()
    entry = ledger.state.vault.entries.get(record.entry)
    if entry is None or not ledger.state.vault.keepers_of(entry):
        why, hint = f"the vault has no entry {record.entry} with a keeper", "use `freecloud storage remote add`"
        raise UsageError(f"cannot add remote {name}", why=why, hint=hint, code="remote.no-credential")
    await change_records(core, lambda known: _with(known, record), deadline=change_deadline(core))
    core.events.add("remote.added", f"remote {name} added ({settings['endpoint']})")
    return record.describe()


async def set_cap(core: NodeCore, name: str, cap_bytes: int) -> RemoteSettings:
    _check_cap(cap_bytes)
    changed: list[RemoteRecord] = []

    def with_cap(known: Records) -> Records:
        changed.append(replace(_find(known, name), cap_bytes=cap_bytes))
        return {**known, name: changed[-1]}

    await change_records(core, with_cap, deadline=change_deadline(core))
    return changed[-1].describe()


async def remove_remote(core: NodeCore, remotes: RemoteService, name: str, keep_credential: bool) -> RemoteRemoved:
    """Remove a remote, and then its vault entry. An entry that an interrupted command left behind is removed too."""
    ledger = core.ledger

    def without_it(known: Records) -> Records:
        _find(known, name)
        return {other: record for other, record in known.items() if other != name}

    await ledger.read_barrier(deadline=change_deadline(core))
    standalone = ledger.state.standalone
    if users := sorted(ledger.state.members[key].name for key, each in standalone.nodes.items() if each.remote == name):
        why = f"it holds the apps of the standalone node {', '.join(users)}"
        hint = f"first run `freecloud nodes standalone {users[0]} --off`"
        raise ConflictError(f"cannot remove remote {name}", why=why, hint=hint, code="remote.in-use")
    if name in read_records(core) or entry_of(name) not in ledger.state.vault.entries:
        index = await change_records(core, without_it, deadline=change_deadline(core))
        core.events.add("remote.removed", f"remote {name} removed")
        await remotes.manager().wait_stopped(name, index)
    for folder in [folder for folder, remote in standalone.unused.items() if remote == name]:
        await ledger.propose(for_standalone(ForgetFolder(folder)), deadline=change_deadline(core))
        core.events.add("standalone.failed", f"remote {name} was removed before its folder {folder} was emptied")
    if not keep_credential and (entry := ledger.state.vault.entries.get(entry_of(name))):
        await ledger.propose(for_vault(DeleteEntry(entry.name, entry.revision)), deadline=change_deadline(core))
    return {"name": name, "deleted_chunks": None}


def _with(known: Records, new: RemoteRecord) -> Records:
    if new.name in known:
        hint = f"choose another --name, or replace its credential with `freecloud storage remote rotate {new.name}`"
        raise ConflictError(f"a remote named {new.name} already exists", hint=hint, code="remote.exists")
    for other in known.values():
        if all(other.settings[key] == new.settings[key] for key in ("endpoint", "bucket")):
            raise ConflictError(f"remote {other.name} already uses this bucket", code="remote.exists")
    if len(known) >= REMOTES_MAX:
        raise ExhaustedError(f"the mesh has {REMOTES_MAX} remotes", hint="remove one first", code="limit.remotes")
    return {**known, new.name: new}


def _find(known: Records, name: str) -> RemoteRecord:
    if name not in known:
        raise MissingError(f"no remote {name[:40]!r}", hint="see `freecloud storage remote list`")
    return known[name]


def _check_cap(cap_bytes: int) -> None:
    if cap_bytes < CAP_BYTES_MIN:
        raise UsageError(f"invalid cap of {cap_bytes} bytes", why="it must be at least 1MB", hint="example: 5GB")
