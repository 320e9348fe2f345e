"""`freecloud domains`: the public names of apps, and their certificates."""

from __future__ import annotations

import argparse
from typing import TYPE_CHECKING

from cli import output
from cli.options import about, client_of, verb, verbs
from daemon.client import segment
from mesh.errors import UsageError

if TYPE_CHECKING:
    from daemon.documents.domains import Domain, DomainRemoved, Domains

ADD_TIMEOUT_S = 90.0
"""The node waits up to a minute while another app's deploy has a claim on the domain."""


def configure(parser: argparse.ArgumentParser, name: str) -> None:
    example = "freecloud domains add shop.example.com --app shop"
    place = verbs(parser, example)
    add = verb(place, "add", "serve an app, the dashboard, a redirect or webhooks at a domain", add_domain, example)
    add.add_argument("name", metavar="DOMAIN", help="such as shop.example.com, example.com/api or '*.example.com'")
    about(add, "--app", "app", help="app that answers under the domain")
    about(add, "--redirect", "domain", metavar="TARGET", help="instead, redirect to this host, with the same path")
    add.add_argument("--hooks", action="store_true", help="instead, receive the webhooks of Git servers there")
    add.add_argument("--dashboard", action="store_true", help="instead, serve the dashboard and the API, over HTTPS")
    add.add_argument("--inside", action="store_true", help="with --dashboard, admit only inside visitors")
    listing = verb(place, "list", "list domains and their certificates", list_domains, "freecloud domains list")
    about(listing, "--app", "app", help="list only the domains of this app")
    for word, summary, run in (
        ("remove", "stop serving a domain", remove_domain),
        ("retry", "retry a failed certificate order now", retry_domain),
    ):
        command = verb(place, word, summary, run, f"freecloud domains {word} shop.example.com")
        about(command, "name", "domain", metavar="DOMAIN", help="as `domains list` shows it")
        if run is remove_domain:
            command.add_argument("--release", action="store_true", help="let apps have a name of the dashboard")


def add_domain(options: argparse.Namespace) -> int:
    uses = {key: value for key in ("app", "redirect", "hooks", "dashboard") if (value := getattr(options, key))}
    if len(uses) != 1:
        hint = f"for example, `freecloud domains add {options.name} --app APP`"
        raise UsageError("give exactly one of --app, --redirect, --hooks and --dashboard", hint=hint)
    body = {"name": options.name, **uses, **({"inside": True} if options.inside else {})}
    domain: Domain = client_of(options).call("POST", "/v1/domains", body=body, timeout=ADD_TIMEOUT_S)
    if options.json:
        output.result(domain)
        return 0
    output.line(domain["url"])
    use = f"to app {domain['app']}" if domain["app"] else f"for {_use(domain)}"
    output.note(f"added {domain['name']} {use}; point its DNS record to a node of this mesh")
    if domain.get("hooks"):
        output.note("`freecloud git show APP` now prints a webhook URL at this name")
    if domain.get("dashboard"):
        who = "inside visitors" if domain.get("inside") else "anyone who reaches that node"
        output.note(f"{who} can open the sign-in page; create an account with `freecloud users add NAME`")
    elif domain.get("inside") and not domain.get("access"):
        output.note(f"only inside visitors can use {domain['name']}")
    if domain["certificate"]["state"] == "pending":
        output.note("a certificate is being ordered; see `freecloud domains list`")
    if access := domain.get("access"):
        output.note(access)
    if restart := domain.get("restart"):
        output.note(restart)
    for warning in domain.get("warnings", ()):
        output.warn(warning)
    return 0


def list_domains(options: argparse.Namespace) -> int:
    query = {"app": options.app} if options.app else {}
    answer: Domains = client_of(options).call("GET", "/v1/domains", query=query)
    if options.json:
        output.result(answer)
        return 0
    rows = [
        [
            each["name"],
            each["app"] or f"({_use(each)})",
            each["source"],
            (held := each["certificate"])["state"],
            held["expires_at"] or "-",
        ]
        for each in answer["domains"]
    ]
    output.table(["domain", "app", "source", "certificate", "expires"], rows, empty="no domains")
    for domain in answer["domains"]:
        certificate = domain["certificate"]
        if certificate["error"]:
            retry = f"; next attempt at {certificate['next_attempt_at']}" if certificate["next_attempt_at"] else ""
            output.warn(f"{domain['name']}: {certificate['error']} ({certificate['hint']}{retry})")
    if rows and answer["acme_directory"] is None:
        output.note("HTTPS is off; start a node with `--https 0.0.0.0:443` to get certificates")
    return 0


def remove_domain(options: argparse.Namespace) -> int:
    query = {"release": "true"} if options.release else {}
    answer: DomainRemoved = client_of(options).call("DELETE", _path(options.name), query=query)
    if options.json:
        output.result(answer)
    else:
        output.note(f"removed {answer['name']}" + (f" from app {answer['app']}" if answer["app"] else ""))
        if answer.get("reserved"):
            output.note("the name stays reserved, because an app there could ask for passwords; --release frees it")
        if restart := answer.get("restart"):
            output.note(restart)
    return 0


def retry_domain(options: argparse.Namespace) -> int:
    domain: Domain = client_of(options).call("POST", f"{_path(options.name)}/retry")
    certificate = domain["certificate"]
    if options.json:
        output.result(domain)
    elif certificate["state"] == "off":
        output.note("nothing to retry: no node serves HTTPS")
    elif certificate["state"] == "valid" and not certificate["error"]:
        output.note(f"nothing to retry: the certificate is valid until {certificate['expires_at']}")
    elif certificate["next_attempt_at"]:
        output.note(f"the next attempt is at {certificate['next_attempt_at']}: {certificate['error']}")
    else:
        output.note(f"ordering a certificate for {domain['name']}; see `freecloud domains list`")
    return 0


def _use(domain: Domain) -> str:
    if domain.get("reserved"):
        return "reserved"
    if domain.get("dashboard"):
        return "the dashboard, inside only" if domain.get("inside") else "the dashboard"
    return f"a redirect to {domain['redirect']}" if "redirect" in domain else "webhooks"


def _path(name: str) -> str:
    if not name or "//" in name:
        raise UsageError(f"invalid domain {name!r}", why="give the name without a scheme")
    return f"/v1/domains/{segment(name)}"
