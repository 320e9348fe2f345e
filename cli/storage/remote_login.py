"""`freecloud storage remote add` and `rotate`: read a credential, test it, and store it in the vault.

The command tests and encrypts the credential in its own process, so no node sees it in the clear.
"""

from __future__ import annotations

import argparse
import os
import sys
import time
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

from cli import output
from cli.options import client_of, size_bytes
from cli.providers import prompts
from cli.providers.vault_prompt import open_vault
from cli.storage.remote_names import PATH, SECRET
from daemon.base.sizes import format_size
from daemon.client import Client
from daemon.files.remotes.login import RemoteLogin, login_in, new_login
from daemon.providers.vault import Vault, find_node, vault_status
from mesh.errors import DamagedError, FreecloudError, MissingError, RefusedError, UsageError
from mesh.text_files import read_text, text_of
from scheduler.providers.credential import Credential
from scheduler.providers.rotation_policy import AUTO, OFF
from scheduler.providers.vault.layout import KEEPERS_MAX

if TYPE_CHECKING:
    from daemon.documents.remotes import Remote, Remotes, RemoteSettings

NO_BACKUP = (
    "a remote is not a backup: its encrypted chunks are useless without the file index and the keys, "
    "which stay on your trusted nodes"
)
SECRET_BYTES_MAX = 32 * 1024
SECRET_NAMES = {"s3": "secret access key", "supabase": "secret key", "firebase": "service account key"}
KEEPER_WAIT_S, POLL_S = 15.0, 0.2


def add(options: argparse.Namespace) -> int:
    client, name = client_of(options), options.kind if options.name is None else options.name
    wanted = {"name": name, "kind": options.kind, "settings": _settings(options), "cap_bytes": size_bytes(options.cap)}
    planned: RemoteSettings = client.post(PATH, {**wanted, "dry_run": True})
    keepers = _keepers(client, options.keeper or [""])
    credential = read_credential(options, options.kind)
    endpoint = new_login(options.kind, planned["settings"], planned["prefix"], credential).service_endpoint()
    if endpoint != planned["endpoint"]:
        output.note(f"using the endpoint {endpoint}, without the bucket's name")
        wanted["settings"] = _settings(options) | {"endpoint": endpoint}
        planned = client.post(PATH, {**wanted, "dry_run": True})
    login = _tested_login(credential, planned, "nothing was stored")
    vault, entry = open_vault(options, client), planned["vault_entry"]
    client.post(PATH, {**wanted, "dry_run": True})  # another client may have taken the name during the prompts
    if revision := vault.revision(entry):  # an interrupted command left it
        vault.delete(entry, revision)
    vault.write(Credential(entry, login.encode(), _now_ms(), rotation=OFF if options.no_rotate else AUTO), 0)
    try:
        for keeper in keepers:
            vault.allow(entry, keeper)
        client.post(PATH, wanted)
    except FreecloudError as error:
        error.hint = error.hint or f"run the command again, or clean up with `freecloud storage remote remove {name}`"
        raise
    remote = _wait_for_keeper(client, name)
    place = f"{remote['prefix']} in bucket {remote['bucket']}"
    output.note(
        f"added remote {name}: up to {format_size(remote['cap_bytes'])} of encrypted chunks are copied to {place}"
    )
    names = " and ".join(keeper["name"] for keeper in remote["keepers"])
    output.note(f"{names} can read its credential while the vault is locked, and so can anyone with that node's key")
    if len(keepers) == 1 and len(vault_status(client)["nodes"]) > 1:
        output.note(f"to reach it while {names} is down, run `freecloud vault allow {entry} --on NODE`")
    output.note(NO_BACKUP)
    return _finish(options, remote)


def rotate(options: argparse.Namespace) -> int:
    client = client_of(options)
    remote = find_remote(client, options.name)
    name, entry = remote["name"], remote["vault_entry"]
    keepers = _keepers(client, options.keeper or ([] if remote["keepers"] else [""]))
    vault = open_vault(options, client)
    old = _stored(vault, entry)
    if old is not None and not login_in(old).is_for(remote["kind"], remote["settings"], remote["prefix"]):
        what, hint = f"vault entry {entry} is for another bucket", "remove the remote and add it again"
        raise RefusedError(what, hint=hint, code="remote.mismatch")
    credential = read_credential(options, remote["kind"])
    token = _tested_login(credential, remote, "the stored credential is unchanged").encode()
    is_same = old is not None and replace(login_in(old), prefix=remote["prefix"]).encode() == token
    issued_ms = old.issued_ms if old is not None and is_same else _now_ms()
    is_off = options.no_rotate or (old is not None and old.rotation == OFF)
    stored = vault.write(Credential(entry, token, issued_ms, rotation=OFF if is_off else AUTO), vault.revision(entry))
    for keeper in keepers or ([] if stored.keepers else [""]):  # a damaged entry is replaced without its keepers
        vault.allow(entry, keeper)
    if is_same:
        output.warn(f"this is the credential that remote {name} already had")
    else:
        output.note(f"replaced the credential of remote {name}; revoke the old one at the provider")
    return _finish(options, _wait_for_keeper(client, name))


def find_remote(client: Client, name: str) -> Remote:
    answer: Remotes = client.get(PATH)
    for remote in answer["remotes"]:
        if remote["name"] == name:
            return remote
    raise MissingError(f"no remote {name[:40]!r}", hint="see `freecloud storage remote list`")


def _settings(options: argparse.Namespace) -> dict[str, str]:
    settings = {name: getattr(options, name) for name in ("bucket", "endpoint", "region", "token_url")}
    if options.project is not None:
        project = options.project.strip().strip("\"'")
        if options.kind == "s3":
            raise UsageError("--project does not apply to a remote of kind s3", hint="use --endpoint")
        if not project:
            raise UsageError("--project is empty")
        if options.kind == "supabase" and options.endpoint is not None:
            raise UsageError("--project cannot be used with --endpoint", why="both name the Supabase project")
        if options.kind == "supabase":
            settings["endpoint"] = project
        elif options.bucket is None:
            settings["bucket"] = f"{project}.firebasestorage.app"
    if options.endpoint is not None and not options.endpoint.strip():  # the default would get the credential
        raise UsageError("--endpoint is empty", hint="give the service's URL, or omit the flag")
    settings["allow_http"] = "true" if options.allow_http else None
    return {name: value for name, value in settings.items() if value is not None}


def _keepers(client: Client, names: list[str]) -> list[str]:
    """Return the ids of these nodes. An empty name stands for the client's node."""
    status = vault_status(client)
    keepers = list(dict.fromkeys(find_node(status, name)["id"] for name in names))
    if len(keepers) > KEEPERS_MAX:
        raise UsageError("too many keepers", why=f"the limit is {KEEPERS_MAX}")
    return keepers


def _tested_login(credential: dict[str, str], remote: RemoteSettings, otherwise: str) -> RemoteLogin:
    login = new_login(remote["kind"], remote["settings"], remote["prefix"], credential)
    output.note(f"testing bucket {remote['bucket']} at {remote['endpoint']}")
    try:
        with login.open() as backend:
            backend.probe(login.prefix)
    except FreecloudError as error:
        error.hint = "; ".join(filter(None, (otherwise, error.hint)))
        raise
    if backend.deletion_warning:
        output.warn(backend.deletion_warning)
    return login


def read_credential(options: argparse.Namespace, kind: str, name: str = "") -> dict[str, str]:
    for flag, flag_kind in (("access_key_id", "s3"), ("service_account", "firebase")):
        if getattr(options, flag) is not None and kind != flag_kind:
            raise UsageError(f"--{flag.replace('_', '-')} does not apply to a remote of kind {kind}")
    if kind == "s3":
        if not options.access_key_id and not prompts.can_ask():
            raise UsageError("the s3 remote has no access key id", hint="pass --access-key-id")
        key_id = options.access_key_id or prompts.ask("Access key id:")
        return {"access_key_id": key_id, "secret_access_key": read_secret(options, kind, name)}
    return {"key" if kind == "supabase" else "service_account": read_secret(options, kind, name)}


def read_secret(options: argparse.Namespace, kind: str, name: str = "") -> str:
    name = name or SECRET_NAMES[kind]
    path = options.secret_file if options.service_account is None else options.service_account
    if path not in (None, "-"):
        return _read_file(path)
    if path is None and os.environ.get(SECRET):
        return os.environ[SECRET]
    if prompts.can_ask():
        if kind == "firebase":
            return _read_file(prompts.ask("Path of the service account's JSON key file:").strip("\"'"))
        return prompts.ask_secret(f"Paste the {name} (it is not shown):")
    content = sys.stdin.buffer.read(SECRET_BYTES_MAX + 1)
    if len(content) > SECRET_BYTES_MAX:
        raise UsageError(f"the {name} on stdin is larger than {SECRET_BYTES_MAX >> 10} KiB")
    if not (text := text_of(content, f"the {name} on stdin")).strip():
        flag = "--service-account" if kind == "firebase" else "--secret-file"
        raise UsageError(f"no {name} was given", hint=f"pass {flag} FILE, set {SECRET}, or send it on stdin")
    return text


def _read_file(path: str) -> str:
    """Read a credential file. The error does not quote a path that is missing, because it may be the secret itself."""
    expanded = os.path.expanduser(path)  # noqa: PTH111 (it leaves an unknown user as it is)
    if not os.path.exists(expanded):  # noqa: PTH110 (it takes a name that is too long)
        raise UsageError("the credential file does not exist", hint="give the file's path, not the secret itself")
    return read_text(Path(expanded), SECRET_BYTES_MAX)


def _stored(vault: Vault, entry: str) -> Credential | None:
    """Return the stored credential, or None if it is missing or damaged."""
    try:
        if (found := vault.read(entry)) is not None:
            login_in(found.credential)
            return found.credential
    except DamagedError as error:
        output.warn(f"{error.what}; it will be replaced")
    return None


def _wait_for_keeper(client: Client, name: str) -> Remote:
    """Wait a little for the keeper's first request, because its machine may not reach what this one does."""
    remote, until = find_remote(client, name), time.monotonic() + KEEPER_WAIT_S
    while remote["state"] == "starting" and time.monotonic() < until:
        time.sleep(POLL_S)
        remote = find_remote(client, name)
    return remote


def _finish(options: argparse.Namespace, remote: Remote) -> int:
    if remote["warning"]:
        output.warn(remote["warning"])
    elif remote["last_error"]:
        output.warn(f"the keeper reports: {remote['last_error']}")
    if options.json:
        output.result(remote)
    return 0


def _now_ms() -> int:
    return time.time_ns() // 1_000_000
