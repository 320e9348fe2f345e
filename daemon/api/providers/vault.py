"""Routes for the credential vault: they store credentials that clients have encrypted, and lock or unlock the vault."""

from __future__ import annotations

import base64
import math

from consensus.ledger.features import vault as ledger_vault
from consensus.ledger.features.vault import DeleteEntry, PutEntry, ReplaceVault, for_vault
from daemon.api.body import json_of
from daemon.api.operations import Call, Operation
from daemon.api.services import Services
from daemon.cluster.leader_wait import change_deadline
from daemon.documents.vault import VaultEntry, VaultEntryRemoved, VaultKey, VaultLock, VaultStatus
from daemon.providers.keeper.notices import restored_login
from daemon.providers.vault_entries import verified_entry
from daemon.web.auth import OWNER
from daemon.web.validation import decode_base64, schema, strings_of
from mesh.errors import DamagedError, MissingError, RefusedError, UsageError
from scheduler.providers import remote_entries
from scheduler.providers.catalog import PROVIDERS
from scheduler.providers.rotation_policy import due_ms, is_automatic
from scheduler.providers.vault.keys import check_key, read_header
from scheduler.providers.vault.layout import Header

REPLACE = schema(("version", "header"), version="integer", header="string", entries="object")
PUT = schema(("revision", "encrypted"), revision="integer", encrypted="string")
UNLOCK = schema(("key",), key="string")


async def show_vault(call: Call) -> VaultStatus:
    if not call.is_set("stale"):
        await call.services.ledger.read_barrier(deadline=change_deadline(call.services))
    return _status(call)


async def replace_vault(call: Call) -> VaultStatus:
    body = await json_of(call, REPLACE)
    encoded = decode_base64(body["header"], "header")
    try:
        header = read_header(encoded)
    except DamagedError as error:
        raise UsageError("invalid vault header", why=error.why) from error
    given = strings_of(body, "entries") if body.get("entries") else {}
    if len(given) > ledger_vault.ENTRIES_MAX:
        raise UsageError("too many vault entries", why=f"the limit is {ledger_vault.ENTRIES_MAX}")
    entries = tuple(verified_entry(header, name, text) for name, text in sorted(given.items()))
    await _propose(call.services, ReplaceVault(body["version"], encoded, entries))
    return _status(call)


async def delete_vault(call: Call) -> VaultStatus:
    await _propose(call.services, ReplaceVault(_number(call, "version"), b""))
    return _status(call)


async def put_entry(call: Call) -> VaultEntry:
    body, header = await json_of(call, PUT), await _header(call.services)
    record = verified_entry(header, call.path("name"), body["encrypted"])
    await _propose(call.services, PutEntry(header.encode(), body["revision"], record))
    return _entry(call, record)


async def delete_entry(call: Call) -> VaultEntryRemoved:
    name = call.path("name")
    await _propose(call.services, DeleteEntry(name[:64], _number(call, "revision")))
    return {"name": name}


async def unlock(call: Call) -> VaultLock:
    key = decode_base64((await json_of(call, UNLOCK))["key"], "key")
    check_key(await _header(call.services), key)
    call.services.vault_key.lend(key, "" if call.principal is OWNER else call.principal.name)
    return _lock(call.services)


async def lock(call: Call) -> VaultLock:
    call.services.vault_key.forget(f"{call.principal.name} locked it")
    await call.services.keeper.stop_unlocked_work()
    return _lock(call.services)


async def show_key(call: Call) -> VaultKey:
    if call.principal is not OWNER:
        why = "the node gives it only to commands on its own machine"
        raise RefusedError("an API token cannot read the vault key", why=why, code="vault.local-only")
    held = call.services.vault_key
    return {"key": _encoded(held.get() or b""), "unlocked_by": held.lender}


async def _header(services: Services) -> Header:
    await services.ledger.read_barrier(deadline=change_deadline(services))
    if not services.ledger.state.vault.header:
        raise MissingError("this mesh has no vault", hint="run `freecloud vault init`", code="vault.missing")
    return read_header(services.ledger.state.vault.header)


async def _propose(services: Services, change: ReplaceVault | PutEntry | DeleteEntry) -> None:
    ledger, deadline = services.ledger, change_deadline(services)
    await ledger.read_barrier(deadline=deadline)
    await ledger.propose(for_vault(change), deadline=deadline)


def _status(call: Call) -> VaultStatus:
    state = call.services.ledger.state
    trusted = sorted((one for one in state.active_members().values() if one.trusted), key=lambda one: one.name)
    return {
        **_lock(call.services),
        "exists": bool(state.vault.header),
        "version": state.vault.version,
        "first_revision": state.vault.first_revision,
        "header": _for_admin(call, state.vault.header),
        "entries": [_entry(call, entry) for _, entry in sorted(state.vault.entries.items())],
        "node": call.services.identity.node_id,
        "nodes": [{"id": one.node_id, "name": one.name, "public_key": _encoded(one.public_key)} for one in trusted],
    }


def _entry(call: Call, entry: ledger_vault.VaultEntry) -> VaultEntry:
    vault, provider = call.services.ledger.state.vault, PROVIDERS.get(entry.name)  # a newer node may know more of them
    early, is_restored = vault.is_due_early(entry), restored_login(entry) in call.services.ledger.state.secrets
    due = due_ms(provider, entry.kind, entry.rotation, entry.issued_ms, is_exposed=early) if provider else None
    if remote_entries.remote_of(entry.name):
        due = remote_entries.due_ms(entry.rotation, entry.issued_ms, is_exposed=early)
    return {
        "name": entry.name,
        "revision": entry.revision,
        "kind": entry.kind,
        "rotation": entry.rotation,
        "issued_ms": entry.issued_ms,
        "rotate_at_ms": due,
        "automatic": provider is not None and not is_restored and is_automatic(provider, entry.kind, entry.rotation),
        "rotate_early": early,
        "keepers": list(vault.keepers_of(entry)),
        "granted": entry.granted,
        "encrypted": _for_admin(call, entry.encrypted),
    }


def _lock(services: Services) -> VaultLock:
    remaining_s = math.ceil(services.vault_key.remaining_s())
    return {"unlocked": remaining_s > 0, "unlocked_for_s": remaining_s, "unlocked_by": services.vault_key.lender}


def _for_admin(call: Call, encrypted: bytes) -> str:
    """Hide ciphertext from other scopes: whoever has the header can guess passphrases offline."""
    return _encoded(encrypted) if "admin" in call.principal.scopes else ""


def _number(call: Call, name: str) -> int:
    text = call.query(name)
    if not (text.isascii() and text.isdigit() and len(text) < 17):
        raise UsageError(f"parameter {name!r} must be a number", hint="take it from GET /v1/vault")
    return int(text)


def _encoded(content: bytes) -> str:
    return base64.b64encode(content).decode()


VAULT, ENTRY = "/v1/vault", "/v1/vault/entries/{name}"

OPERATIONS = (
    Operation("GET", VAULT, "read", "List the vault's entries", show_vault, VaultStatus, query=schema(stale="boolean")),
    Operation(
        "PUT", VAULT, "admin", "Create the vault or change its key", replace_vault, VaultStatus, REPLACE, adds=True
    ),
    Operation("DELETE", VAULT, "admin", "Delete the vault", delete_vault, VaultStatus, query=schema(version="integer")),
    Operation("PUT", ENTRY, "admin", "Store an encrypted vault entry", put_entry, VaultEntry, PUT),
    Operation(
        "DELETE",
        ENTRY,
        "admin",
        "Remove a vault entry",
        delete_entry,
        VaultEntryRemoved,
        query=schema(revision="integer"),
    ),
    Operation("POST", f"{VAULT}/unlock", "admin", "Unlock the vault for 15 minutes", unlock, VaultLock, UNLOCK),
    Operation("POST", f"{VAULT}/lock", "admin", "Lock the vault on this node", lock, VaultLock),
    Operation("GET", f"{VAULT}/key", "admin", "Read the vault key over the local socket", show_key, VaultKey),
)
