"""After `nodes add`, offers to let the local node decrypt the user's login at the hosting provider.

The provider may stop the new node when it is idle. With the login, the local node can notice that a visitor has started
it again, and reconnect to it.
"""

from __future__ import annotations

import argparse
from typing import TYPE_CHECKING

from cli import output
from cli.providers import prompts
from cli.providers.vault_prompt import PASSPHRASE, can_open_vault, open_vault
from daemon.providers.vault import vault_status
from mesh.errors import UsageError
from mesh.peers.direct_paths import is_private
from scheduler.providers.catalog import PROVIDERS

if TYPE_CHECKING:
    from cli.providers.connect import Connector
    from daemon.client import Client
    from daemon.documents.hosted import NodeAdded
    from daemon.documents.nodes import Node


def check_keeper_flag(options: argparse.Namespace, client: Client) -> None:
    """Refuse --keeper before anything is created if the vault cannot be opened."""
    if options.keeper and not can_open_vault(options, client):
        raise UsageError("--keeper needs the vault", why="there is no terminal", hint=f"set {PASSPHRASE}")


def offer_keeper(options: argparse.Namespace, client: Client, connector: Connector, added: NodeAdded) -> None:
    """Make the client's node a keeper if the user wants that. Add a notice if nothing can reconnect the new node."""
    if not added["sleeps"] and not options.keeper:
        return
    provider, name = PROVIDERS[added["provider"]], added["name"]
    trusted: list[Node] = [node for node in client.get("/v1/nodes")["nodes"] if node["trusted"]]
    me = next(node for node in trusted if node["self"])
    entry = next((each for each in vault_status(client)["entries"] if each["name"] == provider.name), None)
    keepers = {node["id"] for node in trusted} & set(entry["keepers"] if entry else ())
    if me["id"] in keepers or (not options.keeper and (keepers or any(map(_is_public, trusted)))):
        return
    is_wanted = options.keeper
    if is_wanted is None and connector.vault and prompts.can_ask():
        output.note(
            f"{provider.title} stops {name} when it is idle. When a visitor starts it again, it cannot reach "
            f"{me['name']}, which has no public address. As a keeper of your {provider.title} login, {me['name']} "
            f"watches the service's log and reconnects. It can then read that login while the vault is locked."
        )
        try:
            is_wanted = prompts.confirm(f"Make {me['name']} a keeper?", default=True)
        except UsageError:  # the node was added, so a missing answer is a no
            is_wanted = False
    if is_wanted:
        if entry is None:
            connector(provider.name)
        (connector.vault or open_vault(options, client)).allow(provider.name)
        output.note(f"{me['name']} is now a keeper; to undo that, run `freecloud vault disallow {provider.name}`")
        return
    login = "" if entry else f"`freecloud auth login --provider {provider.name}` and "
    added["notices"].append(
        f"{name} sleeps when it is idle, and visitors cannot reconnect it, because no trusted node is public or a "
        f"keeper; they get an error until you deploy or run `freecloud nodes wake {name}`. To change that, run "
        f"{login}`freecloud vault allow {provider.name}`"
    )


def _is_public(node: Node) -> bool:
    url, address = node["url"], node["addresses"]["mesh"]
    addresses = ["ws" + url.removeprefix("http")] if url else []
    return any(not is_private(each) for each in (*addresses, address) if each)
