"""`freecloud nodes add`, `remove` and `refresh` for nodes at providers: the questions and the output."""

from __future__ import annotations

import argparse
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from typing import TYPE_CHECKING

from cli import output
from cli.commands.node_traffic import allowance_note
from cli.options import client_of, duration_ms
from cli.providers import prompts
from cli.providers.connect import Connector, stored_kinds
from cli.providers.login_steps import showing_waits
from cli.providers.nodes_keeper import check_keeper_flag, offer_keeper
from cli.providers.vault_prompt import can_open_vault
from daemon.providers import nodes
from daemon.providers.nodes_add import existing_node, next_name
from daemon.providers.nodes_request import IMAGES_ONLY, checked
from daemon.providers.source import FORGES
from mesh.errors import RefusedError, UsageError
from scheduler.providers.catalog import PROVIDERS

if TYPE_CHECKING:
    from daemon.client import Client
    from daemon.documents.hosted import NodeAdded, NodeService
    from daemon.providers.session import Connect, Session


def add_node(options: argparse.Namespace) -> int:
    if options.no_wait and options.timeout:
        raise UsageError("--no-wait and --timeout cannot be used together")
    wait_s = duration_ms(options.timeout) / 1000 if options.timeout else 0.0 if options.no_wait else nodes.WAIT_S
    given = {flag: getattr(options, flag) or "" for flag in ("name", "image", "repo", "ref", "region", "plan", "zone")}
    request = checked(nodes.NodeRequest(options.provider, labels=options.labels or (), **given))
    client = client_of(options)
    connector = Connector(options, client)
    check_keeper_flag(options, client)
    try:
        added = existing_node(client, request)
    except UsageError as error:
        if error.stable_code != "service.no-source" or not prompts.can_ask():
            raise
        request, added = _ask_for_source(request, error), None
    if added is None:
        session = connector(request.provider)
        with _explaining_interruption(), showing_waits():
            added = _create(options, client, session, request, wait_s)
    if not options.json:
        _report(added)
    offer_keeper(options, client, connector, added)
    if options.json:
        output.result(added)
        return 0
    for notice in added["notices"]:
        output.warn(notice)
    if not added["existed"]:
        output.note(allowance_note(added["name"], added["provider"]))
    output.note(_next_step(client, added))
    return 0


def _create(
    options: argparse.Namespace, client: Client, session: Session, request: nodes.NodeRequest, wait_s: float
) -> NodeAdded:
    def accept_cost(cost: str) -> bool:
        if not options.yes and not prompts.can_ask():
            why = cost.removesuffix(".")
            raise UsageError("this node may cost money", why=why, hint="pass --yes to accept", code="service.cost")
        output.note(cost)
        return bool(options.yes) or prompts.confirm("Create the service?", default=False)

    try:
        return nodes.add_node(client, session, request, progress=output.note, accept_cost=accept_cost, wait_s=wait_s)
    except nodes.BuildFailed as failure:
        if failure.log:
            output.note(f"the end of the log at {session.provider.title}:")
        for line in failure.log:
            output.note(f"  | {line}", as_is=True)
        raise


def _ask_for_source(request: nodes.NodeRequest, missing: UsageError) -> nodes.NodeRequest:
    output.note(f"{missing.what}: {missing.why}")
    output.note(f"hint: {missing.hint}")
    if request.provider in IMAGES_ONLY:
        question = "Image built from freecloud's Dockerfile (REGISTRY/NAME:TAG):"
    else:
        question = "URL of a public Git repository with freecloud's source, or an image (REGISTRY/NAME:TAG):"
    for _ in range(prompts.ATTEMPTS_MAX):
        answer = prompts.ask(question).strip("\"'")
        is_repo = "://" in answer or answer.startswith("git@") or answer.partition("/")[0] in FORGES
        if not answer:
            break
        if "/" not in answer:
            output.warn("that is neither a repository's URL nor an image with its registry")
            continue
        try:
            is_repo &= request.provider not in IMAGES_ONLY
            return checked(replace(request, repo=answer) if is_repo else replace(request, image=answer))
        except UsageError as error:
            output.warn("; ".join(filter(None, (error.what, error.hint))))
    raise missing


@contextmanager
def _explaining_interruption() -> Iterator[None]:
    try:
        yield
    except KeyboardInterrupt:
        output.note("")
        output.note("interrupted; run the same command to continue. `freecloud status` lists unfinished nodes.")
        raise


def _report(added: NodeAdded) -> None:
    if added["existed"]:
        output.line(f"{added['name']} already exists at {added['url']}; nothing was created")
    elif added["state"] == "connected":
        output.line(f"{added['name']} is in the mesh at {added['url']}")
    else:
        output.line(f"{added['name']} is being deployed at {added['url']}")
    output.finish()


def _next_step(client: Client, added: NodeAdded) -> str:
    name, provider = added["name"], added["provider"]
    if added["existed"]:
        another = f"freecloud nodes add --provider {provider} --name {next_name(client, provider)}"
        return f"`freecloud nodes show {name}` shows its state. To add another node, run `{another}`."
    if added["state"] != "connected":
        return f"next: run `freecloud nodes add --provider {provider} --name {name}` to wait until it is in the mesh"
    return (
        f"next: `freecloud deploy` an app with `public: true` in its app.yaml; it answers at {added['url']}/apps/NAME/"
    )


def remove_node(options: argparse.Namespace, client: Client, shown: list[str]) -> int:
    """Remove a node that has a service. The user has seen the notices in `shown`."""
    with showing_waits():
        removed = nodes.remove_node(
            client,
            Connector(options, client),
            options.name,
            progress=output.note,
            force=options.force,
            keep_service=options.keep_service,
        )
    if options.json:
        output.result(removed)
        return 0
    deleted = f", and its service {removed['deleted_service']} was deleted" if removed["deleted_service"] else ""
    output.line(f"{removed['name']} was removed{deleted}")
    output.finish()
    for notice in removed["notices"]:
        if notice not in shown:
            output.warn(notice)
    return 0


def stored_logins(options: argparse.Namespace, client: Client) -> Connect:
    """Return a `Connect` that uses only the vault, and does not offer to log in."""
    connector = Connector(options, client)
    failures: list[RefusedError | UsageError] = []

    def connect(provider: str) -> Session:
        if provider not in stored_kinds(client):
            raise UsageError(f"the vault has no login for {PROVIDERS[provider].title}")
        if not connector.vault and (failures or not can_open_vault(options, client)):
            raise RefusedError("the vault is locked", code="vault.locked")
        try:
            return connector(provider)
        except (RefusedError, UsageError) as error:  # one wrong passphrase is enough
            failures.append(error)
            raise

    return connect


def refresh_node(options: argparse.Namespace, client: Client, record: NodeService) -> int:
    with showing_waits():
        answer = nodes.refresh_node(client, Connector(options, client), record["id"], progress=output.note)
    if options.json:
        output.result(answer)
        return 0
    output.line(f"{answer['name']} has the current list of trusted nodes, and is restarting")
    output.finish()
    for notice in answer["notices"]:
        output.warn(notice)
    return 0
