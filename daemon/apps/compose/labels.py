"""Finds the labels with which a reverse proxy restricts access to a service. A mesh ignores them, so they need consent.

Source: the documentation of Traefik and of caddy-docker-proxy.
"""

from __future__ import annotations

import re
from collections.abc import Container, Mapping

from daemon.apps.compose.dotenv import parse_raw
from daemon.apps.compose.files import Files
from daemon.apps.compose.keys import EXTENSION
from daemon.apps.compose.merging import as_mapping
from daemon.apps.compose.nodes import Node

_DEFINITION = re.compile(r"traefik\.(?:http|tcp)\.middlewares\.([^.]+)\.([a-z]+)")
_HARMLESS_MIDDLEWARES = frozenset((
    "addprefix", "buffering", "circuitbreaker", "compress", "contenttype", "errors", "grpcweb", "headers",
    "inflightconn", "inflightreq", "ratelimit", "redirectregex", "redirectscheme", "replacepath", "replacepathregex",
    "retry", "stripprefix", "stripprefixregex",
))  # fmt: skip
_TRAEFIK_SECTIONS = ("traefik.http.", "traefik.tcp.", "traefik.udp.")
_RESTRICTING_NAME = re.compile(
    r"(?<![a-z])((basic|digest|forward|client|tiny|o)?auth|authenticate|authorize|(ip)?(allow|white|deny|black)_?list"
    r"|htpasswd|middlewares|verify_client|access[._-](policy|group|list))(?![a-z])"
)
_CADDY_DIRECTIVE = re.compile(r"(?<![a-z])(basic_?auth|forward_auth|remote_ip|client_ip|import|abort)(?![a-z])")
_CADDY_MATCHER = re.compile(r"\b(remote_ip|client_ip)\b|(^|\s)40[13]($|\s)")


def check_labels(services: Mapping[str, Node], files: Files) -> None:
    """Refuse each label that restricts access, unless its service has rules of its own or the user does without it."""
    report, labels = files.report, {}
    for service, node in services.items():
        with report.collecting():
            labels[service] = _labels(node, files)
    definitions = [found for each in labels.values() for name in each if (found := _DEFINITION.match(name.lower()))]
    harmless = {found[1] for found in definitions}
    harmless -= {found[1] for found in definitions if found[2] not in _HARMLESS_MIDDLEWARES}
    for service, each in labels.items():
        key = f"services.{service}.labels"
        for name, label in each.items():
            value = label.value if isinstance(label.value, str) else ""
            if not _restricts(name.lower(), value.lower(), harmless):
                continue
            if _has_rules(services[service]):
                report.note(label.place, f"the label {name[:200]} has no effect; the rules in {EXTENSION}.http apply")
                continue
            what = f"{name[:200]} may restrict access, and has no effect on a mesh"
            hint = f"protect the service with `http.password` or `http.allow` in its {EXTENSION}"
            report.unsupported(label.place, key, what, hint, item=name)


def _labels(service: Node, files: Files) -> dict[str, Node]:
    labels: dict[str, Node] = {}
    for path in service.at("label_file").items():
        labels |= parse_raw(*files.text(path), path.scope.lookup, files.interpolator)
    for section in (service.at("deploy"), service):
        labels |= as_mapping(section.at("labels"), has_values=True).entries()
    return labels


def _has_rules(service: Node) -> bool:
    extension = service.at(EXTENSION).value
    http = extension["http"].value if isinstance(extension, dict) and "http" in extension else None
    return isinstance(http, dict) and any(http[key].value for key in ("password", "allow") if key in http)


def _restricts(name: str, value: str, harmless: Container[str]) -> bool:
    """Judge a label in lower case. A Traefik middleware that the project does not define could be of any kind."""
    if name.startswith(_TRAEFIK_SECTIONS):
        if name.endswith(".middlewares"):
            used = (each.strip().removesuffix("@docker").removesuffix("@swarm") for each in value.split(","))
            return any(each and each not in harmless for each in used)
        if found := _DEFINITION.match(name):
            return found[2] not in _HARMLESS_MIDDLEWARES
        if name.endswith(".tls.options"):
            return value != "default"  # the options can demand a client certificate
        return name.endswith(".rule") and bool(re.search(r"clientip\(|header\w*\(|!\s*path", value))
    if re.match(r"caddy(_[0-9]+)?\.", name) and (_CADDY_DIRECTIVE.search(name) or _CADDY_MATCHER.search(value)):
        return True
    return bool(_RESTRICTING_NAME.search(name)) and value not in ("false", "no", "off")
