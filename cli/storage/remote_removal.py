"""`freecloud storage remote remove`: stop keeping copies of chunks at an outside storage service.

The command first copies back the chunks that only that service has, and deletes the data there if asked.

The stored credential is removed last, so an interrupted deletion can be finished by running the command again.
"""

from __future__ import annotations

import argparse
from collections import deque
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from itertools import islice
from typing import TYPE_CHECKING

from cli import output
from cli.options import client_of
from cli.providers import prompts
from cli.providers.vault_prompt import open_vault
from cli.storage.remote_login import find_remote
from cli.storage.remote_names import PATH
from daemon.base.sizes import format_size
from daemon.client import Client, segment
from daemon.files.remotes.login import RemoteLogin, login_in
from daemon.providers.vault import vault_status
from mesh.errors import FreecloudError, MissingError, RefusedError
from scheduler.providers.remote_entries import entry_of, restored_prefix

if TYPE_CHECKING:
    from daemon.documents.files import FilesChecked
    from daemon.documents.remotes import Remote, RemoteRemoved

AT_ONCE, BATCH = 8, 64


def remove(options: argparse.Namespace) -> int:
    client, name = client_of(options), options.name
    has_entry = any(entry["name"] == entry_of(name) for entry in vault_status(client)["entries"])
    try:
        remote: Remote | None = find_remote(client, name)
    except MissingError:
        if not has_entry:
            raise
        remote = None  # an interrupted command left the credential
    deletes = options.delete_data
    if not deletes and not options.keep_data and has_entry and prompts.can_ask():
        deletes = prompts.confirm(f"Also delete {_describe(remote)}?", default=False)
    login = _login(options, client, has_entry) if deletes else None
    if not options.force and (remote is not None or deletes):
        _restore_last_copies(client, name)
    path, deleted = f"{PATH}/{segment(name)}", None
    if login is not None:
        client.delete(path, keep_credential=1)
        deleted = _delete_chunks(login, name)
    removed: RemoteRemoved = {**client.delete(path), "deleted_chunks": deleted}  # type: ignore[typeddict-item]
    if deleted is None:
        output.note(f"removed remote {name}")
        output.note(f"left {_describe(remote)}; delete them there, or add the remote again to use them")
    else:
        output.note(f"removed remote {name}, and deleted {output.count(deleted, 'chunk')} at the provider")
    if has_entry:
        output.note("its credential is gone from the vault, and works until you revoke it at the provider")
    if options.json:
        output.result(removed)
    return 0


def _describe(remote: Remote | None) -> str:
    if remote is None:
        return "the mesh's chunks at the provider"
    chunks = "the mesh's chunks"
    if remote["chunks"] is not None and remote["used_bytes"] is not None:
        chunks = f"{output.count(remote['chunks'], 'chunk')} ({format_size(remote['used_bytes'])})"
    return f"{chunks} under {remote['prefix']} in bucket {remote['bucket']} at {remote['endpoint']}"


def _login(options: argparse.Namespace, client: Client, has_entry: bool) -> RemoteLogin:
    entry = open_vault(options, client).read(entry_of(options.name)) if has_entry else None
    if entry is None:
        hint = f"store one with `freecloud storage remote rotate {options.name}`, or pass --keep-data"
        why = "the vault has no credential for it"
        raise MissingError(f"cannot delete the chunks of remote {options.name}", why=why, hint=hint)
    login = login_in(entry.credential)  # after a restore, its prefix is that of the original mesh
    return replace(login, prefix=restored_prefix(login.prefix, client.get("/v1/status")["mesh"]["id"]))


def _restore_last_copies(client: Client, name: str) -> None:
    """Run a check, which restores the chunks that only a remote has. Raise unless the nodes then have all."""
    progress = output.Progress()
    try:
        progress.show("checking that the nodes have every chunk")
        found: FilesChecked = deque(client.lines("GET", "/v1/files/check"), maxlen=1)[0]
    finally:
        progress.end()
    if found["lost"] or found["unchecked"] or found["stale_groups"]:
        lost = f"no running node has all chunks of {output.count(found['lost'], 'object')}"
        why = f"{lost if found['lost'] else 'some objects cannot be checked'}, and the remote may have the last copies"
        hint = "see `freecloud storage check`, or pass --force"
        raise RefusedError(f"cannot remove remote {name}", why=why, hint=hint, code="remote.last-copy")


def _delete_chunks(login: RemoteLogin, name: str) -> int:
    progress, deleted = output.Progress(), 0
    try:
        with login.open() as backend, ThreadPoolExecutor(AT_ONCE) as pool:
            list(pool.map(backend.delete, list(login.standalone_keys(backend))))
            chunks = [chunk for chunk, _ in login.chunks(backend)]
            for start in range(0, len(chunks), BATCH):
                deleted += len(list(pool.map(backend.delete, map(login.key_of, chunks[start : start + BATCH]))))
                if deleted < len(chunks) and start % (16 * BATCH) == 0:
                    progress.show(f"deleted {deleted} of {len(chunks)} chunks")
            if not chunks:  # only a deletion shows whether the bucket has versions
                backend.delete(login.key_of(bytes(32)))
            hidden = login.hidden_keys(backend)
            while not backend.deletion_warning and (keys := list(islice(hidden, BATCH))):
                progress.show("deleting the old versions of deleted chunks")
                list(pool.map(backend.delete, keys))
    except FreecloudError as error:
        command = f"freecloud storage remote remove {name}"
        error.hint = f"the mesh has stopped using the remote; finish with `{command} --delete-data` or --keep-data"
        raise
    finally:
        progress.end()
    if backend.deletion_warning:
        output.warn(backend.deletion_warning)
    return deleted
