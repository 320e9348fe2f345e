"""`freecloud vault`: create, unlock and list the encrypted store of provider credentials."""

from __future__ import annotations

import argparse
import time
from typing import TYPE_CHECKING

from cli import output
from cli.options import about, client_of, node_of, verb, verbs
from cli.providers import prompts, rotate
from mesh.errors import MissingError, UsageError

if TYPE_CHECKING:
    from daemon.client import Client
    from daemon.documents.vault import VaultEntry, VaultLock, VaultStatus

PATH = "/v1/vault"
NEW_PASSPHRASE = "FREECLOUD_VAULT_NEW_PASSPHRASE"
DAY_MS = 24 * 3600 * 1000


def configure(parser: argparse.ArgumentParser, name: str) -> None:
    place = verbs(parser, "freecloud vault list")
    summary = "create the vault, with a passphrase from a prompt or FREECLOUD_VAULT_PASSPHRASE"
    verb(place, "init", summary, init, "freecloud vault init")
    verb(place, "list", "list the stored credentials, without the passphrase", list_entries, "freecloud vault list")
    verb(place, "unlock", "let this node use the vault for 15 minutes", unlock, "freecloud vault unlock")
    verb(place, "lock", "make this node forget the vault key now", lock, "freecloud vault lock")
    rotate.add_verb(place)
    for word, summary, run in (
        ("allow", "let a trusted node use a credential while the vault is locked", allow),
        ("disallow", "stop a node from using a credential while the vault is locked", disallow),
    ):
        keeper = verb(place, word, summary, run, f"freecloud vault {word} render --on laptop")
        about(keeper, "entry", "vault entry", help="name of the provider, or remote-NAME for a storage remote")
        about(keeper, "--on", "node", metavar="NODE", help="name or id of the node (default: this node)")
    summary = f"change the passphrase, to one from a prompt or {NEW_PASSPHRASE}"
    verb(place, "passphrase", summary, change_passphrase, "freecloud vault passphrase")
    summary = "delete the vault and all its credentials, if the passphrase is lost"
    delete = verb(place, "reset", summary, reset, "freecloud vault reset")
    delete.add_argument("--yes", action="store_true", help="do not ask for confirmation")


def init(options: argparse.Namespace) -> int:
    from cli.providers.vault_prompt import PASSPHRASE, new_passphrase
    from daemon.providers.vault import already_exists, create_vault, vault_status

    client = client_of(options)
    if vault_status(client)["exists"]:
        raise already_exists()
    create_vault(client, new_passphrase(PASSPHRASE))
    return _done(options, client, "created the vault; store a credential with `freecloud auth login`")


def list_entries(options: argparse.Namespace) -> int:
    status = _listing(client_of(options))
    if options.json:
        output.result(status)
        return 0
    if not status["exists"]:
        output.note("this mesh has no vault; `freecloud auth login` or `freecloud vault init` creates it")
        return 0
    now_ms, names = time.time_ns() // 1_000_000, {node["id"]: node["name"] for node in status["nodes"]}
    rows = [
        [
            entry["name"],
            entry["kind"],
            output.age(max(now_ms - entry["issued_ms"], 0) / 1000),
            describe_rotation(entry, now_ms),
            ", ".join(names.get(keeper, keeper) for keeper in entry["keepers"]) or "-",
        ]
        for entry in status["entries"]
    ]
    empty = "the vault is empty; store a credential with `freecloud auth login`"
    output.table(["name", "kind", "age", "rotation", "keepers"], rows, empty=empty)
    output.note(_describe_lock(status))
    return 0


def describe_rotation(entry: VaultEntry, now_ms: int) -> str:
    due_ms, manual = entry["rotate_at_ms"], "" if entry["automatic"] else " (manual)"
    if entry["rotate_early"]:
        return f"due: a keeper was removed{manual}"
    if due_ms is None:
        return "off"
    if due_ms <= now_ms:
        return f"due{manual}" if due_ms else "unfinished"
    days = round((due_ms - now_ms) / DAY_MS)
    return f"in {f'{days}d' if days else output.age((due_ms - now_ms) / 1000)}{manual}"


def unlock(options: argparse.Namespace) -> int:
    from cli.providers.vault_prompt import ask_and_open, open_vault

    client = client_of(options)
    # An unlocked node would otherwise stay unlocked for as long as anyone repeats this command.
    vault = ask_and_open(client) if client.get(PATH)["exists"] else open_vault(options, client)
    rotate.rotate_due(vault, client)  # first, or the node would start the same rotations
    answer = vault.unlock()
    if options.json:
        output.result(answer)
        return 0
    output.note(f"{_describe_lock(answer)}; `freecloud vault lock` locks it now")
    if node_of(options):
        output.note("commands on this machine still need the passphrase, because a node never sends the key back")
    return 0


def lock(options: argparse.Namespace) -> int:
    answer: VaultLock = client_of(options).post(f"{PATH}/lock")
    if options.json:
        output.result(answer)
    else:
        output.note(_describe_lock(answer))
    return 0


def allow(options: argparse.Namespace) -> int:
    from cli.providers.vault_prompt import open_vault

    client = client_of(options)
    entry, node_id, node = _entry_and_node(options, client)
    open_vault(options, client).allow(entry["name"], node_id)
    text = f"{node} ({node_id}) can now use the {entry['name']} credential while the vault is locked"
    return _done(options, client, f"{text}, and so can anyone who has that node's key")


def disallow(options: argparse.Namespace) -> int:
    from cli.providers.vault_prompt import open_vault
    from scheduler.providers.remote_entries import remote_of

    client = client_of(options)
    entry, node_id, node = _entry_and_node(options, client)
    name = entry["name"]
    if node_id not in entry["keepers"]:
        raise MissingError(f"{node} is not a keeper of {name}", hint="see `freecloud vault list`")
    open_vault(options, client).disallow(name, node_id)
    text = f"{node} is not a keeper of {name} any more, but may have a copy of the current token"
    command = f"storage remote rotate {remote_of(name)}" if remote_of(name) else f"vault rotate {name}"
    return _done(options, client, f"{text}; replace that with `freecloud {command}`")


def change_passphrase(options: argparse.Namespace) -> int:
    from cli.providers.vault_prompt import ask_and_open, new_passphrase
    from daemon.providers.vault import no_vault, vault_status

    client = client_of(options)
    if not vault_status(client)["exists"]:
        raise no_vault()
    ask_and_open(client).change_passphrase(new_passphrase(NEW_PASSPHRASE))
    text = (
        "changed the passphrase and locked the vault on every node; if the old one leaked, rotate the credentials too"
    )
    return _done(options, client, text)


def reset(options: argparse.Namespace) -> int:
    from daemon.providers.vault import no_vault, vault_status
    from scheduler.providers.remote_entries import remote_of

    client = client_of(options)
    status = vault_status(client)
    if not status["exists"]:
        raise no_vault()
    names = ", ".join(entry["name"] for entry in status["entries"])
    if not options.yes:
        loss = f"deletes the vault and the credentials for {names}" if names else "deletes the empty vault"
        if not prompts.can_ask():
            raise UsageError("resetting the vault needs confirmation", why=f"it {loss}", hint="add --yes")
        output.note(f"This {loss}, on all nodes. Hosted nodes and published sites keep running.")
        if any(remote_of(entry["name"]) for entry in status["entries"]):
            output.note("Storage remotes stop until you run `freecloud storage remote rotate`.")
        if not prompts.confirm("Delete the vault?", default=False):
            raise UsageError("cancelled", why="the vault was not deleted")
    client.delete(PATH, version=status["version"])
    if names:
        output.warn(f"the deleted tokens still work until you revoke them at the providers: {names}")
    return _done(
        options, client, "deleted the vault; `freecloud auth login` or `freecloud vault init` creates a new one"
    )


def _entry_and_node(options: argparse.Namespace, client: Client) -> tuple[VaultEntry, str, str]:
    """Check the arguments before asking for the passphrase. Return the entry, and the node's id and name."""
    from daemon.providers.vault import find_node, no_entry, vault_status
    from scheduler.providers.catalog import PROVIDERS, find_provider
    from scheduler.providers.remote_entries import entry_of, remote_of

    if options.on == "":
        raise UsageError("--on is empty", hint="give a node's name, or omit the flag for this node")
    status, name = vault_status(client), options.entry
    stored = [entry["name"] for entry in status["entries"]]
    if name not in PROVIDERS and entry_of(name) in stored:
        name = entry_of(name)
    name = name if remote_of(name) else find_provider(name).name
    if remote_of(name) and name not in stored:
        raise MissingError(f"the vault has no entry {name[:48]!r}", hint="see `freecloud vault list`")
    entry = next((entry for entry in status["entries"] if entry["name"] == name), None)
    if entry is None:
        raise no_entry(name)
    node = find_node(status, options.on or "")
    return entry, node["id"], node["name"]


def _listing(client: Client) -> VaultStatus:
    """Read the node's own copy, which needs no quorum. Drop the ciphertext, because scripts log their output."""
    status: VaultStatus = client.get(PATH, stale=1)
    status["header"] = ""
    for entry in status["entries"]:
        entry["encrypted"] = ""
    return status


def _describe_lock(state: VaultLock) -> str:
    if not state["unlocked"]:
        return "the vault is locked on this node"
    by = f" by {state['unlocked_by']}" if state["unlocked_by"] else ""
    return f"the vault is unlocked{by} on this node for {output.count(-(-state['unlocked_for_s'] // 60), 'minute')}"


def _done(options: argparse.Namespace, client: Client, text: str) -> int:
    if options.json:
        output.result(_listing(client))
    else:
        output.note(text)
    return 0
