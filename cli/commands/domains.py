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
    add = verb(place, "add", "serve an app under a domain", add_domain, example)
    add.add_argument("name", metavar="DOMAIN", help="host name, such as shop.example.com")
    about(add, "--app", "app", required=True, help="app that answers under the domain")
    listing = verb(place, "list", "list domains and their certificates", list_domains, "freecloud domains list")
    about(listing, "--app", "app", help="list only the domains of this app")
    for word, summary, run in (
        ("remove", "stop serving a domain", remove_domain),
        ("retry", "retry a failed certificate order now", retry_domain),
    ):
        command = verb(place, word, summary, run, f"freecloud domains {word} shop.example.com")
        about(command, "name", "domain", metavar="DOMAIN", help="host name")


def add_domain(options: argparse.Namespace) -> int:
    body = {"name": options.name, "app": options.app}
    domain: Domain = client_of(options).call("POST", "/v1/domains", body=body, timeout=ADD_TIMEOUT_S)
    if options.json:
        output.result(domain)
        return 0
    output.line(domain["url"])
    output.note(f"added {domain['name']} to app {domain['app']}; point its DNS record to a node of this mesh")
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
        [each["name"], each["app"], each["source"], (held := each["certificate"])["state"], held["expires_at"] or "-"]
        for each in answer["domains"]
    ]
    output.table(["domain", "app", "source", "certificate", "expires"], rows, empty="no domains")
    for domain in answer["domains"]:
        certificate = domain["certificate"]
        if certificate["error"]:
            retry = f"; next attempt at {certificate['next_attempt_at']}" if certificate["next_attempt_at"] else ""
            output.warn(f"{domain['name']}: {certificate['error']} ({certificate['hint']}{retry})")
    if rows and answer["acme_directory"] is None:
        output.note("HTTPS is off; start a node with `--https 0.0.0.0:443 --expose public` to get certificates")
    return 0


def remove_domain(options: argparse.Namespace) -> int:
    answer: DomainRemoved = client_of(options).delete(_path(options.name))
    if options.json:
        output.result(answer)
    else:
        output.note(f"removed {answer['name']} from app {answer['app']}")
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


def _path(name: str) -> str:
    if not name or "/" in name:
        raise UsageError(f"invalid domain {name!r}", why="give the host name only, without a scheme or path")
    return f"/v1/domains/{segment(name)}"
