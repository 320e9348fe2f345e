"""`freecloud nodes standalone`: let a hosted node start its apps from a remote's bucket.

The command tests the container's way of reading in its own process, so no node sees the read-only credential.
"""

from __future__ import annotations

import argparse
import time
from dataclasses import replace
from typing import TYPE_CHECKING

from cli import output
from cli.commands.hosted import make_output_private
from cli.options import client_of
from daemon.base.sizes import format_size
from daemon.client import Client, segment
from daemon.edge.hosted import OFF, STANDALONE
from mesh.errors import FreecloudError, MissingError, RefusedError, UsageError

if TYPE_CHECKING:
    from cli.providers.connect import Connector
    from daemon.documents.hosted import NodeBucket, Standalone
    from daemon.documents.remotes import Remote
    from daemon.files.remotes.login import RemoteLogin
    from daemon.providers.vault import Vault

READING_FLAGS = ("public_url", "access_key_id", "secret_file", "allow_http")
SETTING_FLAGS = ("print", "token", "workspace", "no_rotate")
SECRET_NAMES = {"s3": "read-only secret access key", "supabase": "read-only key"}

RESTART_S, POLL_S = 600.0, 0.5
"""The wait for a provider to restart the node, and for its apps to be built and saved."""


def run(options: argparse.Namespace) -> int:
    _check_flags(options)
    client, path = client_of(options), f"/v1/nodes/{segment(options.name)}/standalone"
    if options.remote is not None:
        answer = _turn_on(options, client, path)
    elif options.off:
        answer = _turn_off(options, client, path)
    else:
        answer = client.get(path)
    if options.json:
        output.result(answer)
        return 0
    if answer["variables"]:
        for name, value in answer["variables"].items():
            output.line(f"{name}={value}")
        output.finish()
        output.note(f"set this on the service of {answer['name']}, keep its other variables, and restart it")
    elif bucket := answer["bucket"]:
        output.fields(bucket_fields(bucket))
    else:
        output.line(f"{answer['name']} is not standalone")
    output.finish()
    for notice in answer["notices"]:
        output.warn(notice)
    return 0


def bucket_fields(bucket: NodeBucket) -> dict[str, str]:
    """Return the lines about a node's bucket, also for `nodes show`."""
    fields = {
        "starts from": f"remote {bucket['remote']}, read with {bucket['public_url'] or 'a read-only credential'}",
        "bucket": ": ".join(filter(None, (bucket["state"], bucket["reason"]))),
        "saved apps": f"{', '.join(bucket['saved_apps']) or '-'} ({format_size(bucket['size_bytes'])})",
    }
    return fields | ({"not saved yet": ", ".join(bucket["unsaved_apps"])} if bucket["unsaved_apps"] else {})


def _check_flags(options: argparse.Namespace) -> None:
    given = [flag for flag in (*READING_FLAGS, *SETTING_FLAGS) if getattr(options, flag) not in (None, False)]
    if options.off and options.remote is not None:
        raise UsageError("--off and --remote cannot be used together")
    for flag in given:
        name = f"--{flag.replace('_', '-')}"
        if options.remote is None and (flag in READING_FLAGS or not options.off):
            raise UsageError(f"{name} needs --remote")
        if flag in ("access_key_id", "secret_file") and options.public_url is not None:
            raise UsageError(f"{name} and --public-url cannot be used together", why="the container needs only one")


def _turn_on(options: argparse.Namespace, client: Client, path: str) -> Standalone:
    from cli.providers import prompts
    from cli.providers.vault_prompt import open_vault
    from cli.storage.remote_login import find_remote, read_credential
    from daemon.edge.standalone.location import encode_location
    from daemon.files.remotes import read_access

    wanted = {"remote": options.remote, "allow_http": options.allow_http}
    wanted |= {} if options.public_url is None else {"public_url": options.public_url}
    planned: NodeBucket = client.call("PUT", path, body={**wanted, "dry_run": True})["bucket"]
    remote, folder, url = find_remote(client, options.remote), planned["folder"], planned["public_url"]
    if not url and remote["kind"] == "s3" and not options.access_key_id and not prompts.can_ask():
        raise UsageError("the container has no way to read the bucket", hint="pass --public-url or --access-key-id")
    credential = {} if url else read_credential(options, remote["kind"], SECRET_NAMES[remote["kind"]])
    vault = open_vault(options, client)
    login = _login(vault, remote)
    output.note(f"testing how the container reads bucket {remote['bucket']}")
    try:
        if url:
            location = read_access.public_location(login, folder, url)
        else:
            location = read_access.private_location(login, folder, credential)
        read_access.check_reading(login, location)
    except FreecloudError as error:
        error.hint = "; ".join(filter(None, ("nothing was changed", error.hint)))
        raise
    connector = _connect(options, client, vault)
    answer: Standalone = client.call("PUT", path, body={**wanted, "folder": folder})
    if read_access.is_private(location):
        answer["notices"].append("the bucket has a private address, which a provider's container cannot reach")
    if connector is None:
        make_output_private()
        answer["variables"][STANDALONE] = encode_location(location)
        return answer
    notices = answer["notices"] + _set_variable(client, connector, answer, encode_location(location))
    return {**_wait_until_saved(client, path), "notices": notices}


def _turn_off(options: argparse.Namespace, client: Client, path: str) -> Standalone:
    before: Standalone = client.get(path)
    answer: Standalone = client.delete(path)
    if before["bucket"]:
        output.note(f"a keeper of remote {before['bucket']['remote']} deletes the objects of {answer['name']}")
    if (connector := _connect(options, client, None)) is not None:
        answer["notices"] += _set_variable(client, connector, answer, OFF)
    elif before["bucket"]:
        answer["notices"].append(f"remove {STANDALONE} from the service of {answer['name']}")
    if before["bucket"] and not before["bucket"]["public_url"]:
        answer["notices"].append("the container's read-only credential works until you revoke it at the provider")
    return answer


def _login(vault: Vault, remote: Remote) -> RemoteLogin:
    from daemon.files.remotes.login import login_in

    if (entry := vault.read(remote["vault_entry"])) is None:
        hint = f"store one with `freecloud storage remote rotate {remote['name']}`"
        raise MissingError(f"the vault has no credential for remote {remote['name']}", hint=hint)
    login = login_in(entry.credential)
    if not login.is_for(remote["kind"], remote["settings"], remote["prefix"]):
        what, hint = f"vault entry {remote['vault_entry']} is for another bucket", "remove the remote and add it again"
        raise RefusedError(what, hint=hint, code="remote.mismatch")
    return replace(login, prefix=remote["prefix"])


def _connect(options: argparse.Namespace, client: Client, vault: Vault | None) -> Connector | None:
    """Log in at the node's provider. Return None if the user sets the variable."""
    from cli.providers.connect import Connector
    from daemon.providers.nodes_records import find_service

    if options.print or (record := find_service(client, options.name)) is None:
        return None
    connector = Connector(options, client)
    connector.vault = vault
    connector(record["provider"])
    return connector


def _set_variable(client: Client, connector: Connector, node: Standalone, value: str) -> list[str]:
    """Set the variable at the provider, which restarts the node. Return the warnings."""
    from cli.providers.login_steps import showing_waits
    from daemon.providers.nodes import refresh_node

    try:
        with showing_waits():
            done = refresh_node(client, connector, node["id"], progress=output.note, more={STANDALONE: value})
    except FreecloudError as error:
        error.hint = error.hint or f"{STANDALONE} may not be set; run the command again"
        raise
    return done["notices"]


def _wait_until_saved(client: Client, path: str) -> Standalone:
    progress, until, shown = output.Progress(), time.monotonic() + RESTART_S, ""
    try:
        while True:
            answer: Standalone = client.get(path)
            bucket = answer["bucket"]
            if bucket is None or bucket["state"] == "failing" or time.monotonic() >= until:
                return answer
            if bucket["state"] == "current" and not bucket["unsaved_apps"]:
                return answer
            if (text := bucket["reason"] or f"saving the build of {', '.join(bucket['unsaved_apps'])}") != shown:
                progress.show(f"waiting for {answer['name']}: {(shown := text)}")
            time.sleep(POLL_S)
    finally:
        progress.end()
