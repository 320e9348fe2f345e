"""`freecloud dns`: hand names over to the mesh, which then keeps their DNS records."""

from __future__ import annotations

import argparse
import sys
from typing import TYPE_CHECKING, Any

from cli import output
from cli.commands.secrets import piped_value
from cli.options import client_of, verb, verbs
from daemon.client import segment
from mesh.errors import RefusedError, UsageError

if TYPE_CHECKING:
    from daemon.documents.dns import DnsAdded, DnsName, DnsNames, DnsRemoved

ADD_TIMEOUT_S = 180.0

PROMPTS = {"cloudflare": "Cloudflare API token", "duckdns": "DuckDNS token", "rfc2136": "TSIG secret"}
FIELDS = ("provider", "server", "key_name", "algorithm", "api", "addresses", "lookup", "nodes", "ttl_s", "challenge")


def configure(parser: argparse.ArgumentParser, name: str) -> None:
    example = "freecloud dns add example.com --provider cloudflare"
    place = verbs(parser, example)
    add = verb(place, "add", "point names to the nodes that serve, or change their settings", add_names, example)
    flag = add.add_argument
    flag("names", metavar="NAME", nargs="+", help="host name, or a wildcard such as '*.example.com'")
    flag("--provider", choices=list(PROMPTS), help="where the zone is; its token or key comes from a prompt or stdin")
    flag("--server", metavar="HOST[:PORT]", help="primary name server for rfc2136; otherwise the one to query")
    flag("--key-name", metavar="NAME", help="name of the TSIG key, for rfc2136")
    flag("--algorithm", metavar="NAME", help="algorithm of the TSIG key (default: hmac-sha256)")
    flag("--api", metavar="URL", help="base URL of the provider's API, if it is not the usual one")
    sources = "what to publish: public (default), lan, none, or an IP address, which may be repeated"
    flag("--address", dest="addresses", action="append", metavar="SOURCE", help=sources)
    flag("--lookup", metavar="URL", help="stun: or https:// URL that tells a node its router's public address")
    flag("--only", dest="nodes", action="append", metavar="NODE", help="publish only this node; may be repeated")
    flag("--ipv6", action="store_const", const=True, help="publish the nodes' IPv6 addresses (default)")
    flag("--no-ipv6", dest="ipv6", action="store_const", const=False, help="publish only their IPv4 addresses")
    flag("--ttl", dest="ttl_s", type=int, metavar="SECONDS", help="TTL of the records (default: 60)")
    flag("--challenge", choices=["dns", "http"], help="how the name's certificate is validated (default: dns)")
    flag("--replace", action="store_true", help="replace existing A, AAAA and CNAME records without asking")
    flag("--dry-run", action="store_true", help="show what would be published and replaced, and change nothing")
    verb(place, "list", "list the names and their addresses", list_names, "freecloud dns list")
    summary = "stop updating a name, and leave its records as they are"
    remove = verb(place, "remove", summary, remove_name, "freecloud dns remove shop.example.com")
    remove.add_argument("name", metavar="NAME", help="host name or wildcard")


def add_names(options: argparse.Namespace) -> int:
    client = client_of(options)
    body: dict[str, Any] = {key: value for key in (*FIELDS, "ipv6") if (value := getattr(options, key)) is not None}
    body["names"] = options.names
    if options.lookup == "off":
        body["lookup"] = ""
    if options.nodes == ["off"]:
        body["nodes"] = []
    if options.provider:
        body["token"] = _read_token(PROMPTS[options.provider])
    answer: DnsAdded = client.call("POST", "/v1/dns", body=body | {"dry_run": True}, timeout=ADD_TIMEOUT_S)
    for record in answer["replaced"]:
        output.note(f"{'replacing' if options.replace and not options.dry_run else 'would replace'} {record}")
    for each in answer["names"]:
        if each["source"] != "fixed" and each["addresses"] and all(":" in address for address in each["addresses"]):
            cure = "; behind a router, add `--lookup URL`" * (each["source"] == "public")
            output.warn(f"{each['name']} has no IPv4 address, so visitors without IPv6 cannot reach it{cure}")
    if not options.dry_run:
        if answer["replaced"] and not options.replace:
            _confirm(answer)
        answer = client.call("POST", "/v1/dns", body=body | {"replace": answer["replaced"]}, timeout=ADD_TIMEOUT_S)
    if options.json:
        output.result(answer)
        return 0
    for each in answer["names"]:
        output.note(_summary(each, "would point" if options.dry_run else "points"))
    _warn(answer["names"])
    return 0


def list_names(options: argparse.Namespace) -> int:
    answer: DnsNames = client_of(options).get("/v1/dns")
    if options.json:
        output.result(answer)
        return 0
    rows = [
        [each["name"], each["provider"], each["source"], each["state"], ", ".join(each["addresses"]) or "-"]
        for each in answer["names"]
    ]
    output.table(["name", "provider", "source", "state", "addresses"], rows, empty="no names")
    _warn(answer["names"])
    return 0


def remove_name(options: argparse.Namespace) -> int:
    if not options.name or "/" in options.name:
        raise UsageError(f"invalid name {options.name!r}", why="give the host name only, without a scheme or path")
    answer: DnsRemoved = client_of(options).delete(f"/v1/dns/{segment(options.name)}")
    if options.json:
        output.result(answer)
    else:
        output.note(f"the mesh no longer updates {answer['name']}; its records stay until you delete them")
        output.note("its certificates can now be renewed only through port 80, and a wildcard's not at all")
    return 0


def _read_token(title: str) -> str:
    from cli.providers import prompts

    token = (
        "" if sys.stdin is None else prompts.ask_secret(f"{title} (hidden):") if prompts.can_ask() else piped_value()
    )
    if not token.strip():
        raise UsageError(f"the {title} is missing", hint="pipe it to stdin, or type it at the prompt")
    return token


def _confirm(plan: DnsAdded) -> None:
    from cli.providers import prompts

    for each in plan["names"]:
        output.note(_summary(each, "would point"))
    if sys.stdin is None or not prompts.can_ask():
        why = "the name has other records"
        raise RefusedError("nothing was changed", why=why, hint="pass --replace to go ahead", code="dns.records-exist")
    if not prompts.confirm("Replace these records?", default=False):
        raise RefusedError("nothing was changed", why="the answer was no")


def _summary(name: DnsName, verb: str) -> str:
    if name["addresses"]:
        return f"{name['name']} {verb} to {', '.join(name['addresses'])}"
    return f"{name['name']} keeps its addresses; the login is only for its certificate"


def _warn(names: list[DnsName]) -> None:
    for each in names:
        if each["error"]:
            output.warn(f"{each['name']}: {each['error']}" + (f" ({each['hint']})" if each["hint"] else ""))
