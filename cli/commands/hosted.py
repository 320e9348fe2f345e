"""`freecloud nodes add`, `refresh` and `remove`. `cli.providers.nodes` has the part that calls a provider."""

from __future__ import annotations

import argparse
import os
import stat
import sys
from collections.abc import Sequence
from functools import cache
from typing import TYPE_CHECKING, Any

from cli import confirmation, output
from cli.commands.node_traffic import allowance_note
from cli.options import about, add_exposure_flags, client_of, verb
from cli.providers.connect import add_token_flags
from daemon.client import segment
from mesh.errors import UsageError
from scheduler.providers.catalog import ALIASES, PROVIDERS

if TYPE_CHECKING:
    from daemon.documents.hosted import HostedVariables
    from daemon.providers.session import Connect

STDOUT = 1

PROVIDER_FLAGS = (
    *("token", "workspace", "no_rotate", "image", "repo", "ref", "region", "plan"),
    *("timeout", "no_wait", "keeper"),
)
SSH_FLAGS = (
    *("ssh_port", "ssh_identity", "ssh_config", "remote_home", "remote_python", "no_service"),
    *("untrusted", "listen", "advertise", "http", "ingress", "expose", "inside"),
)


def add_verbs(place: Any) -> None:
    """Add the verbs for hosted nodes to `freecloud nodes`."""
    summary = "add a node over SSH or at a hosting provider"
    add = verb(place, "add", summary, add_node, "freecloud nodes add --provider render")
    where = add.add_mutually_exclusive_group(required=True)
    where.add_argument("--ssh", metavar="USER@HOST", help="install this version on a Linux machine; upgrades a member")
    where.add_argument("--provider", help="render, railway or fly; or manual, for any other host")
    add_token_flags(add)
    add.add_argument("--name", help="name of the node (default: from the host name, provider or URL)")
    add.add_argument("--image", help="image to run; remembered for the next node")
    add.add_argument(
        "--repo",
        metavar="URL",
        help="public Git repository (default: this copy's origin; at Railway, an upload)",
    )
    add.add_argument("--ref", help="branch or commit of the repository")
    add.add_argument("--region", help="the provider's region (default: the provider chooses)")
    add.add_argument("--plan", help="the provider's plan or machine size (default: the free or smallest one)")
    add.add_argument("--zone", help="failure domain of the node, such as a region")
    add.add_argument(
        "--label", action="append", metavar="K=V", dest="labels", help="label for constraints in app.yaml (repeatable)"
    )
    add.add_argument("-y", "--yes", action="store_true", help="accept that the service may cost money")
    add.add_argument(
        "--timeout", metavar="DURATION", help="longest wait for the node to connect (default: 30m; with --ssh, 2m)"
    )
    add.add_argument("--no-wait", action="store_true", help="do not wait for the node to connect")
    keeper = add.add_mutually_exclusive_group()
    keeper.add_argument(
        "--keeper",
        action="store_const",
        const=True,
        help="let this node read the provider's login while the vault is locked, so that visitors can wake the node",
    )
    keeper.add_argument("--no-keeper", action="store_const", const=False, dest="keeper", help="do not offer --keeper")
    add.add_argument("--url", help="public URL that the host gives the container; only with manual")
    add.add_argument("--sleeps", action="store_true", help="the host stops idle containers; only with manual")
    _add_ssh_flags(add.add_argument_group("with --ssh"))
    summary = "give a hosted node the current list of trusted nodes"
    refresh = verb(place, "refresh", summary, refresh_node, "freecloud nodes refresh demo")
    about(refresh, "name", "node", help="node name or ID")
    add_token_flags(refresh)
    refresh.add_argument(
        "--print", action="store_true", help="print the variable instead of setting it at the provider"
    )
    _add_standalone_verb(place)


def _add_standalone_verb(place: Any) -> None:
    summary = "let a hosted node start its apps from a bucket, with no trusted node online"
    parser = verb(place, "standalone", summary, _standalone, "freecloud nodes standalone box --remote s3")
    about(parser, "name", "node", help="node name or ID")
    parser.add_argument("--remote", help="the S3 or Supabase remote that holds the node's apps")
    parser.add_argument("--public-url", metavar="URL", help="where anyone can read the remote's bucket")
    parser.add_argument("--access-key-id", metavar="ID", help="id of a read-only S3 key, instead of --public-url")
    secret = "file with the secret of the read-only key (default: FREECLOUD_REMOTE_SECRET, stdin or a prompt)"
    parser.add_argument("--secret-file", metavar="FILE", help=secret)
    parser.add_argument("--allow-http", action="store_true", help="accept a public URL without TLS")
    parser.add_argument("--off", action="store_true", help="stop using the bucket, and delete the node's objects")
    parser.add_argument("--print", action="store_true", help="print the variable instead of setting it at the provider")
    add_token_flags(parser)
    parser.set_defaults(service_account=None)  # for `read_credential`


def _standalone(options: argparse.Namespace) -> int:
    from cli.commands.standalone import run

    return run(options)


def _add_ssh_flags(group: Any) -> None:
    group.add_argument("--ssh-port", type=int, metavar="PORT", help="port of the SSH server")
    group.add_argument("--ssh-identity", metavar="FILE", help="private key to log in with")
    group.add_argument("--ssh-config", metavar="FILE", help="SSH configuration to use instead of ~/.ssh/config")
    group.add_argument("--remote-home", metavar="DIR", help="state directory on that machine")
    group.add_argument("--remote-python", metavar="PATH", help="Python 3.14 on that machine")
    group.add_argument("--no-service", action="store_true", help="run in the background without adding a systemd unit")
    group.add_argument("--untrusted", action="store_true", help="add an untrusted node; see `freecloud invite`")
    group.add_argument("--listen", metavar="HOST:PORT", help="its mesh address (default: on its route to this node)")
    group.add_argument("--advertise", metavar="HOST:PORT", help="address that other nodes connect to, if it differs")
    group.add_argument("--http", metavar="HOST:PORT", help="address of its HTTP API (default: 127.0.0.1:6780)")
    group.add_argument("--ingress", metavar="HOST:PORT", help="address that serves apps (default: 127.0.0.1:6781)")
    add_exposure_flags(group)


def add_remove_flags(parser: argparse.ArgumentParser) -> None:
    """Add the flags that `nodes remove` takes for its question, and for a node at a provider."""
    confirmation.add_terminal_flags(parser)
    add_token_flags(parser)
    parser.add_argument(
        "--keep-service", action="store_true", help="forget the node's service without deleting it at the provider"
    )


def remove_node(options: argparse.Namespace) -> int:
    from daemon.providers.nodes_records import find_service
    from daemon.providers.nodes_remove import removal_notices, remove_node

    if options.keep_service:
        _refuse_flags(options, ("token", "workspace"), "--keep-service takes no {}")
    client = client_of(options)
    record = find_service(client, options.name)
    shown = removal_notices(client, options.name, record)
    for notice in shown:
        output.warn(f"if you remove it: {notice}")
    if confirmation.is_wanted(options) or (shown and confirmation.is_due(options)):
        confirmation.require(f"Remove {options.name}?")
    if record is not None:
        from cli.providers import nodes

        return nodes.remove_node(options, client, shown)
    options.token = options.workspace = None  # they must not reach the provider of some other node

    @cache
    def stored_logins() -> Connect:
        from cli.providers import nodes

        return nodes.stored_logins(options, client)

    removed = remove_node(
        client, lambda provider: stored_logins()(provider), options.name, progress=output.note, force=options.force
    )
    if options.json:
        output.result(removed)
        return 0
    output.line(f"{removed['name']} was removed and cannot rejoin with the same identity")
    for notice in removed["notices"]:
        if notice not in shown:
            output.warn(notice)
    return 0


def add_node(options: argparse.Namespace) -> int:
    if options.ssh is not None:
        flags = [flag for flag in (*PROVIDER_FLAGS, "url", "sleeps") if flag not in ("timeout", "no_wait")]
        _refuse_flags(options, flags, "--ssh takes no {}")
        from cli.ssh import command

        return command.add_node(options)
    _refuse_flags(options, SSH_FLAGS, "{} is only for --ssh")
    if options.provider.strip().lower() == "manual":
        options.provider = "manual"
        return _add_manual_node(options)
    if options.provider.strip().lower() not in (*PROVIDERS, *ALIASES):
        known = ", ".join(each.name for each in PROVIDERS.values() if each.hosts == "nodes")
        hint = f"choose one of {known}; for any other host, use --provider manual --url URL"
        raise UsageError(f"unknown provider {options.provider[:40]!r}", hint=hint)
    _refuse_flags(options, ("url", "sleeps"), "{} is only for --provider manual")
    from cli.providers import nodes

    return nodes.add_node(options)


def _refuse_flags(options: argparse.Namespace, flags: Sequence[str], message: str) -> None:
    for flag in flags:
        if getattr(options, flag, None) not in (None, False):
            raise UsageError(message.format(f"--{flag.replace('_', '-')}"))


def _add_manual_node(options: argparse.Namespace) -> int:
    _refuse_flags(options, PROVIDER_FLAGS, "--provider manual takes no {}")
    if not options.url:
        raise UsageError("--provider manual needs --url", hint="give the public URL that the host gives the container")
    given = {name: getattr(options, name) for name in ("provider", "url", "name", "zone", "labels", "sleeps")}
    answer: HostedVariables = client_of(options).post("/v1/nodes", {key: one for key, one in given.items() if one})
    make_output_private()
    _print(options, answer)
    if not options.json:
        name = answer["name"]
        output.note(f"added hosted node {name}; next:")
        output.note("1. Set both variables on the service. FREECLOUD_IDENTITY is a secret and is not shown again.")
        output.note(f"2. Within an hour, run the freecloud image with {answer['url']} routed to $PORT (default 8080).")
        output.note(f"3. Wait until `freecloud nodes list` shows {name} as alive.")
        output.note(allowance_note(name, options.provider))
    return 0


def refresh_node(options: argparse.Namespace) -> int:
    from daemon.providers.nodes_records import find_service

    client = client_of(options)
    if not options.print and (record := find_service(client, options.name)):
        from cli.providers import nodes

        return nodes.refresh_node(options, client, record)
    answer: HostedVariables = client.get(f"/v1/nodes/{segment(options.name)}/variables")
    _print(options, answer)
    if not options.json:
        output.note(f"set this on the service at {answer['url']}, keep its FREECLOUD_IDENTITY, and restart it")
    return 0


def make_output_private() -> None:
    """Let only its owner read a file that stdout was redirected to, because a secret goes there."""
    try:
        if sys.platform != "win32" and stat.S_ISREG(os.fstat(STDOUT).st_mode):
            os.fchmod(STDOUT, 0o600)
    except OSError as error:
        output.warn(f"other users may be able to read the output file: {error.strerror}")


def _print(options: argparse.Namespace, answer: HostedVariables) -> None:
    if options.json:
        output.result(answer)
        return
    for name, value in answer["variables"].items():
        output.line(f"{name}={value}")
    output.finish()  # so that the variables come first when both streams go to one pipe
    for notice in answer["notices"]:
        output.warn(notice)
