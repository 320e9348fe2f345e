"""The command, ports and variables with which one app runs an API and its front end behind `freecloud-front`."""

from __future__ import annotations

import re
import shlex
from collections.abc import Collection, Iterable

from daemon.apps.detection import node_app
from daemon.apps.detection.env_example import FILES, generate_library_keys, generate_signing_keys, read_example
from daemon.apps.detection.front_end import CONFIGS, give_paths, read_addresses, read_callers
from daemon.apps.detection.project import Draft, Project
from daemon.apps.detection.sources import read_sources
from scheduler.runtimes.command import FRONT_PROGRAM

FRONT_PORTS, SITE_PORTS, API_PORT = (3000, 3100), (5173, 5174), 8000
MEMORY = "1536Mi"

_API_VARIABLE = re.compile(
    r"((NEXT|NUXT|VITE|PUBLIC|PRIVATE|INTERNAL|APP)_)*(API|BACKEND|SERVER|GRAPHQL)(_API|_BASE|_INTERNAL)*"
    r"(_UR[LI]|_ORIGIN|_ENDPOINT)?"
)
_LOCAL_URL = re.compile(r"http://(?:localhost|127\.0\.0\.1):(\d{4})\b([\w/.-]{0,100})", re.ASCII)
_READ = re.compile(r"""\benv\.([A-Z_]{3,60})\b(?:\s*(?:\|\||\?\?)\s*["'`]([^"'`]{0,200}))?""")
_PORT_IN_COMMAND = re.compile(r"(?:\s-p[ =]?|--port[ =]|\bPORT=|(?:--bind|-b)[ =][\d.]*:)(\d{4})\b")
_FIXED_PORT = re.compile(r"(?:\.listen\(\s*(?:\{\s*port:\s*)?|\b(?:const|let|var) (?:PORT|port) = )(\d{4})\b")
_DEFAULT_PORT = re.compile(r"\bPORT\b[^\n\d]{1,30}(\d{4})\b")
_PORT_VARIABLE = re.compile(r"(APP|API|SERVER|BACKEND|HTTP)_PORT")
_OWN_API = re.compile(r"(src/)?(app|pages|server|routes)/(.*/)?api[/.]")
_PROXY = re.compile(r"\brewrites\b|\bproxy\s*:")


def add_front_server(project: Project, inner: Project, draft: Draft, known: Collection[str]) -> None:
    """Start the front end in `draft.front` beside the draft's own server, which becomes its API.

    Args:
        inner: The API's folder.
        known: The names of the app's secrets.
    """
    front, own = project.within(draft.front), Draft("", True)
    if "root" in draft.choices:
        _add_site(front, inner, draft)
        return
    node_app.detect_node(front, own)
    config = front.text(front.first(*CONFIGS))
    code = "\n".join([re.sub(r"(?m)^[ \t]*+(//|/?\*).*", "", config), *read_callers(front).values()])
    examples = read_example(front.text(front.first(*FILES)))
    values = dict(sorted(_READ.findall(code))) | {name: value for name, value in examples.items() if value}
    variables = {name: values.get(name, "") for name in (*values, *examples) if _API_VARIABLE.fullmatch(name)}
    front_port, api_port = _ports(_command_ports(front, own), FRONT_PORTS, inner, draft, [*variables.values(), code])
    addresses = {
        name: f"http://localhost:{api_port}{local[2] if local else ''}"
        for name, value in variables.items()
        if (local := _LOCAL_URL.fullmatch(value)) or (not value and re.search("_(UR[LI]|BASE|ORIGIN)$", name))
    }
    addresses |= {
        name: f"http://localhost:{front_port}{local[2]}"
        for name, value in examples.items()
        if "PUBLIC_" in name and name not in addresses and (local := _LOCAL_URL.fullmatch(value))
        if int(local[1]) in (front_port, FRONT_PORTS[0])
    }
    addresses |= _port_variables(inner, api_port)
    why = "the servers reach each other on localhost, and browsers get the app's URL instead"
    draft.extend("env", {name: value for name, value in addresses.items() if name not in known}, why)
    draft.extend("env", own.pairs("env"), own.choices["env"].reason if "env" in own.choices else "")

    has_api = _PROXY.search(config) or any(map(_OWN_API.match, front.all_paths))
    start = own.text("command")
    if ".yarnrc.yml" in project.paths:  # Plug'n'Play needs Yarn
        start = re.sub(r"^npm ", "yarn ", start)
    words = [FRONT_PROGRAM, "--port", str(front_port), "--api-port", str(api_port)]
    words += [*(() if has_api else ("--api-path", "/api")), f"cd {draft.front} && {start}", draft.text("command")]
    why = f"it runs {draft.front} and the API under one host name; {draft.choices['command'].reason}"
    draft.choose("command", shlex.join(words), why)
    draft.choices.pop("kind", None)
    draft.reserve(MEMORY, "enough for two servers", cpu="0.5", disk="4Gi")
    draft.summary += f" behind {own.summary}"
    own.choices = draft.choices  # the front end's keys are secrets of the same app
    generate_signing_keys(front, own)
    generate_library_keys(front, own, known)


def _add_site(site: Project, inner: Project, draft: Draft) -> None:
    """Replace `root`, for a front end that expects the addresses or the proxy that it has in development."""
    found = read_addresses(site)
    callers = [*found.fixed.values(), *found.variables.values(), site.text(site.first(*CONFIGS))]
    front_port, api_port = _ports([], SITE_PORTS, inner, draft, callers)
    give_paths(site, draft, found, f"http://localhost:{api_port}")
    draft.extend("env", _port_variables(inner, api_port), "the API's port")
    for path, url in found.fixed.items():
        if not re.match(rf"(http|ws)://[^/]+:({api_port}|{front_port})\b", url):
            draft.warnings.append(f"{site.prefix}{path} names {url}, which is not the API's port {api_port}")
            break
    words = [FRONT_PROGRAM, "--port", str(front_port), "--api-port", str(api_port)]
    words += [word for prefix in found.prefixes for word in ("--api-prefix", prefix)]
    words += ["--root", str(draft.choices.pop("root").value), *["--spa"] * bool(draft.choices.pop("spa", None))]
    why = "it serves the front end, whose addresses for the API it keeps as they are in development"
    draft.choose("command", shlex.join([*words, draft.text("command")]), f"{why}; {draft.choices['command'].reason}")
    draft.choices.pop("kind", None)


def _port_variables(inner: Project, port: int) -> dict[str, str]:
    names = read_example(inner.text(inner.first(*FILES)))
    return dict.fromkeys(filter(_PORT_VARIABLE.fullmatch, names), str(port))


def _ports(
    fixed_front: list[int], usual: tuple[int, int], inner: Project, draft: Draft, callers: Iterable[str]
) -> tuple[int, int]:
    """Return the ports of the front end and the API. Each keeps one that it insists on, or that the other expects."""
    sources = "\n".join(read_sources(inner, draft.language).values())
    defaults = [int(port) for port in _DEFAULT_PORT.findall(sources)]
    named = [int(port) for text in callers for port, _ in _LOCAL_URL.findall(text)]
    likely = [*(port for port in named if port in defaults), *(port for port in named if port != usual[0])]
    fixed_api = [*_command_ports(inner, draft), *map(int, _FIXED_PORT.findall(sources))]
    api_port = next(
        port for port in (*fixed_api, *likely, *defaults, API_PORT, API_PORT + 1) if port not in fixed_front
    )
    return next(port for port in (*fixed_front, *usual) if port != api_port), api_port


def _command_ports(folder: Project, draft: Draft) -> list[int]:
    command = draft.text("command")
    if draft.language == "nodejs" and (script := re.search(r"\b(start(:prod)?)$", command)):
        command += " " + node_app.read_package(folder).scripts.get(script[1], "")
    return [int(port) for port in _PORT_IN_COMMAND.findall(command)]
