"""The steps of `freecloud nodes add --ssh`. Each can be repeated, so a second run finishes an interrupted one."""

from __future__ import annotations

import argparse
import sys
import tempfile
import time
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any

from cli import output
from cli.options import client_of, duration_ms, is_linux
from cli.ssh import wheels
from cli.ssh.connection import Connection, connect, ssh_command
from cli.ssh.platforms import Platform, download
from daemon.base.escaping import one_line
from daemon.client import Client, segment
from daemon.config.config import is_loopback, is_unspecified, parse_inside, split_address
from daemon.config.network_settings import check_expose
from daemon.config.remembered import OFF
from daemon.version import FEATURE_LEVEL, VERSION
from mesh.errors import (
    DeadlineError,
    FailedError,
    MissingError,
    NoQuorumError,
    RefusedError,
    UnreachableError,
    UpgradeNeeded,
    UsageError,
)
from mesh.security.validation import check_name, check_text, is_host, labels_of
from mesh.transports.address import is_url

if TYPE_CHECKING:
    from cli.documents import MachineAdded
    from daemon.documents.nodes import Invite, Node
    from daemon.documents.status import Status

ADDRESS_FLAGS = ("listen", "advertise", "http", "ingress")
INVITE_MS = 600_000
POLL_S = 0.2
SPARE_BYTES = 128 << 20
"""For compiled modules, the wheel that is being unpacked, and the node's first state."""

LOCAL_ONLY = "run `freecloud down`, then `freecloud up --listen ADDRESS:6700` with an address that it can reach"


def add_node(options: argparse.Namespace) -> int:
    command = ssh_command(options.ssh, port=options.ssh_port, identity=options.ssh_identity, config=options.ssh_config)
    flags, wait_s = _daemon_flags(options), duration_ms(options.timeout or "2m") / 1000
    client = client_of(options, tell_age=False)
    status: Status = client.get("/v1/status")
    _check_mesh(status)
    peers, has_gateway = _reachable_at(client.get("/v1/nodes")["nodes"])
    if not peers and not has_gateway and not ("listen" in flags and is_loopback(flags["listen"])):
        why = "this mesh listens only on loopback"
        raise UsageError(f"{options.ssh} could not connect to the mesh", why=why, hint=LOCAL_ONLY)
    with connect(command, options.ssh, options.remote_python) as remote:
        facts = remote.call("inspect", home=options.remote_home, mesh_id=status["mesh"]["id"])
        is_member = bool(facts["is_member"])
        if not is_member and not status["quorum"]["has_quorum"]:
            raise NoQuorumError("cannot add a node: the mesh has no quorum", hint="see `freecloud status`")
        if not is_member and peers and "listen" not in flags:
            flags["listen"] = remote.call("choose_address", peers=peers)["listen"]
        _install(remote, Platform(**facts["platform"]), facts["fingerprint"])
        output.note("restarting the node" if is_member else "joining the mesh")
        token = "" if is_member else _invite(client, options)
        started = remote.call("start", flags=flags, token=token, service=not options.no_service)
    node = _wait_until_alive(client, str(started["id"]), wait_s, is_waiting=not options.no_wait)
    _report(options, node, started, is_member=is_member)
    return 0


def _daemon_flags(options: argparse.Namespace) -> dict[str, str]:
    """Return the settings for the other daemon, checked here so that a typo does not stop a running node."""
    names = ("name", "zone", "expose", "inside", *ADDRESS_FLAGS)
    flags = {name: value for name in names if (value := getattr(options, name)) is not None}
    check_expose(flags.get("expose", ""))
    if flags.get("inside", OFF) != OFF:
        parse_inside(flags["inside"])
    if "name" in flags:
        check_name(flags["name"])
    check_text("zone", flags.get("zone", ""))
    for name in flags.keys() & ADDRESS_FLAGS:
        host, _, port = flags[name].rpartition(":")
        if not (is_host(host) and port.isascii() and port.isdigit() and 0 < int(port) < 65536):
            raise UsageError(f"invalid --{name} {flags[name][:80]!r}", hint="use HOST:PORT, such as 192.168.1.11:6700")
    if "listen" in flags and is_unspecified(flags["listen"]) and "advertise" not in flags:
        hint = "add --advertise HOST:PORT with the address that other nodes should use"
        raise UsageError(f"--listen {flags['listen']} is a wildcard address", hint=hint)
    if labels := labels_of(options.labels or []):
        flags["labels"] = ",".join(f"{key}={value}" for key, value in labels.items())
    return flags


def _check_mesh(status: Status) -> None:
    if not status["node"]["trusted"]:
        raise RefusedError("an untrusted node cannot add nodes", hint="run this command on a trusted node")
    if (level := status["mesh"]["feature_level"]) is None:
        raise NoQuorumError("this node has not fetched the cluster state yet", hint="try again in a moment")
    if level > FEATURE_LEVEL:
        why = f"the mesh uses feature level {level}, and this version supports only up to {FEATURE_LEVEL}"
        raise UpgradeNeeded("cannot install this version", why=why, hint="upgrade this command first")


def _reachable_at(nodes: Sequence[Node]) -> tuple[list[tuple[str, int]], bool]:
    """Return the trusted nodes' addresses beyond loopback, the local node's first, and whether there is a gateway."""
    trusted = sorted((node for node in nodes if node["trusted"]), key=lambda node: not node["self"])
    addresses = [address for node in trusted if (address := node["addresses"]["mesh"]) and not is_url(address)]
    peers = [split_address(address) for address in addresses if not is_loopback(address)]
    return peers[:3], any(node["url"] for node in nodes)


def _install(remote: Connection, platform: Platform, installed: str) -> None:
    """Build an environment there with this code and the same versions of the dependencies."""
    project, dependencies = wheels.project_package(), wheels.dependencies()
    if (fingerprint := wheels.fingerprint(project, dependencies)) == installed:
        output.note(f"this build of freecloud {VERSION} is already installed on {remote.destination}")
        return
    output.note(f"installing freecloud {VERSION} on {remote.destination} ({platform})")
    here = own_platform()
    fitting = [package for package in dependencies if platform.accepts(package.tags, built_on=here)]
    lacking = [package.pin for package in dependencies if package not in fitting]
    remote.call("begin", size=sum(package.size for package in (project, *dependencies)) + SPARE_BYTES)
    with tempfile.TemporaryDirectory(prefix="freecloud-wheels-") as folder:
        _send(remote, [project, *fitting], Path(folder))
        if lacking:
            output.note(f"getting {output.count(len(lacking), 'package')} for that platform with pip")
            pins = [package.pin for package in dependencies]
            if there := remote.call("complete_with_pip", requirements=wheels.requirements(), pins=pins)["problem"]:
                output.note(f"on {remote.destination}: {there}; downloading here instead")
                _send(remote, _downloaded(lacking, platform, Path(folder), str(there)), Path(folder))
    remote.call("verify", fingerprint=fingerprint, packages=wheels.PACKAGES)


def own_platform() -> Platform | None:
    if not is_linux():
        return None
    from cli.ssh.remote.agent import describe_platform

    return Platform(**describe_platform())


def _downloaded(pins: Sequence[str], platform: Platform, folder: Path, problem_there: str) -> list[Path]:
    try:
        return download(pins, platform, folder)
    except FailedError as error:
        raise FailedError(
            f"cannot get the dependencies for {platform}",
            why=one_line(f"there: {problem_there}; here: {error.what}"),
            hint="one of the two machines needs pip (python3-pip) and a package index; without published wheels, as "
            "on 32-bit systems, that machine needs them and a compiler",
            code="ssh.dependencies",
        ) from error


def _send(remote: Connection, packages: Sequence[wheels.Package | Path], folder: Path) -> None:
    progress = output.Progress()
    try:
        for number, package in enumerate(packages, 1):
            if sys.stderr.isatty():
                progress.show(f"copying package {number} of {len(packages)}: {package.name}")
            wheel = package if isinstance(package, Path) else wheels.write_wheel(package, folder)
            remote.call("add_wheel", file=wheel, size=wheel.stat().st_size)
            wheel.unlink()
    finally:
        progress.end()


def _invite(client: Client, options: argparse.Namespace) -> str:
    wanted = {"uses": 1, "life_ms": INVITE_MS, "labels": options.labels or [], "untrusted": options.untrusted}
    invite: Invite = client.post("/v1/invites", wanted)
    return invite["token"]


def _wait_until_alive(client: Client, node_id: str, limit_s: float, *, is_waiting: bool) -> Node:
    """Wait until the local node has the new daemon's report. Without `is_waiting`, membership is enough."""
    until, state = time.monotonic() + limit_s, "unknown"
    while time.monotonic() < until:
        with suppress(MissingError, UnreachableError):  # not applied here yet, or the local node was the one restarted
            node: Node = client.get(f"/v1/nodes/{segment(node_id)}")
            if (state := node["state"]) == "removed":
                hint = "stop it and delete its state directory, or choose another --remote-home"
                raise RefusedError(f"{node['name']} was removed from this mesh", hint=hint, code="fenced")
            is_current = node["version"] == VERSION and node["feature_level"] == FEATURE_LEVEL
            if not is_waiting or (state in ("alive", "draining") and is_current):
                return node
        time.sleep(POLL_S)
    raise DeadlineError(
        f"the node was started, but is not alive after {limit_s:.0f} s",
        why=f"its state is {state}",
        hint=f"check that its mesh port is open for TCP and UDP, and see `freecloud nodes why {node_id[:8]}`",
    )


def _report(options: argparse.Namespace, node: Node, started: dict[str, Any], *, is_member: bool) -> None:
    notices = [str(notice) for notice in started["notices"]]
    if is_member and options.name not in (None, node["name"]):
        notices.append(f"--name was ignored: the node keeps its name {node['name']}")
    if is_member and options.untrusted and node["trusted"]:
        notices.append(f"--untrusted was ignored: {node['name']} is already trusted; remove it and add it again")
    if node["takes_apps"] is False and node["trusted"]:
        notices.append(f"{node['name']} runs no apps; run `freecloud doctor` there for the cause")
    if options.json:
        added: MachineAdded = {
            "node": node,
            "joined": not is_member,
            "service": bool(started["service"]),
            "home": str(started["home"]),
            "command": str(started["command"]),
            "notices": notices,
        }
        output.result(added)
        return
    for notice in notices:
        output.warn(notice)
    did = f"was restarted on freecloud {VERSION}" if is_member else "joined the mesh"
    how = "as a systemd service" if started["service"] else "in the background"
    output.line(f"{node['name']} {did} and runs {how} at {node['addresses']['mesh']}")
