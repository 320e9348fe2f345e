"""`freecloud doctor`: check this node for problems, whether or not its daemon is running, and suggest fixes.

Local checks come first (Python, clock, limits, kernel, state directory), then the daemon's reports, then connection
tests of the ports. A check fails only if the user can do something about it.
"""

from __future__ import annotations

import argparse
import os
import re
import shlex
import shutil
import socket
import stat
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING

from cli import output
from cli.commands.doctor_containers import local_findings, node_findings
from cli.commands.doctor_visitors import KEEPALIVED_CONFIG, keepalived_findings, loop_findings
from cli.commands.doctor_volumes import replication_findings
from cli.options import client_of, common, home_of, is_linux, node_of
from daemon.base.advice import advice_for_down_node, advice_for_lost_quorum
from daemon.client import Client
from daemon.version import VERSION
from mesh.errors import FreecloudError, RefusedError, UsageError

if TYPE_CHECKING:
    from cli.documents import Finding, Findings
    from daemon.documents.certificate import ApiCertificate
    from daemon.documents.nodes import Node
    from daemon.documents.status import Status, ThisNode

DISK_FREE_MIN = 1 << 30
FILES_FREE_MIN = 10_000
DESCRIPTORS_MIN = 1024
CONNECT_S = 2.0
BUBBLEWRAP_S = 10.0
LOOPBACK = ("127.", "localhost", "[::1]")
PASSABLE = ("apps", "builds", "checkouts", "packages", "postgres", "venvs", "volumes")
"""Folders of the state directory that apps' users pass through without listing them."""

SMALL_MESH = re.compile(r"(only )?(one (always-on )?node|two (always-on )?nodes)\b")
"""Matches the daemon's warning about a mesh of one or two nodes. That size is a choice, not a fault."""

ONE_COPY = re.compile(r"\bon (only one node|one node only)\b")
"""Matches the warning that an app's source has no second copy, which a single node cannot have."""

REPLICATING = "older files may have only one copy"
"""Starts the warning that follows a join and ends by itself."""

OPEN_NETWORK = "apps on this node can connect to services on this machine"
SANDBOX_WARNINGS = (
    "no sandbox is ",
    OPEN_NETWORK,
    *(f"the {part} sandbox is unavailable" for part in ("bubblewrap", "uid", "landlock", "automatic")),
)
"""Start the daemon's warnings that repeat `sandbox_problems`."""

KEEP_STATE = "but delete nothing inside the state directory"

LACKS = {
    "bubblewrap": "",
    "uid": "each app runs as its own user, but can see all processes",
    "landlock": "apps run as your user; they cannot read your files, but can see your processes",
    "none": "this node runs no apps unless it was started with --unsandboxed",
}
"""What each rung of the ladder does not do."""


def configure(parser: argparse.ArgumentParser, name: str) -> None:
    parser.add_argument(
        "--keepalived-config",
        type=Path,
        metavar="FILE",
        help=f"file to check (default: {KEEPALIVED_CONFIG.as_posix()})",
    )
    common(parser, run, "freecloud doctor")


def run(options: argparse.Namespace) -> int:
    here = node_of(options) is None
    if options.keepalived_config and not here:
        raise UsageError("--keepalived-config cannot be used with --node", hint="run doctor on that node's machine")
    findings = [_python(), _clock()]
    findings += [_descriptors(), _kernel(), *_home(home_of(options))] if here and is_linux() else []
    findings += _daemon(client_of(options), here=here, keepalived_config=options.keepalived_config)
    if options.json:
        document: Findings = {"findings": findings}
        output.result(document)
    else:
        for finding in findings:
            _print(finding)
    return 0 if all(finding["ok"] for finding in findings) else 1


def _print(finding: Finding) -> None:
    """Print a finding. Its command gets a line of its own, which is never wrapped, so that it can be copied."""
    command = finding.get("command")
    text = finding["text"] + (" — run:" if command else f" — {finding['hint']}" if finding["hint"] else "")
    if finding.get("is_warning"):
        output.sentence(text, mark="!!", colour="yellow")
    else:
        output.sentence(text, mark="ok" if finding["ok"] else "!!", colour="green" if finding["ok"] else "red")
    if command:
        output.line(f"     {command}")


def _finding(ok: bool, text: str, hint: str = "") -> Finding:
    return {"ok": ok, "text": text, "hint": hint if not ok else ""}


def _python() -> Finding:
    """Any that this runs on will do: what the patch releases mended since (CVE-2023-40217 in SSLSocket of a server,
    CVE-2025-4517 in tarfile's filter) is in parts that no node serves or unpacks with."""
    return _finding(True, f"Python {'.'.join(map(str, sys.version_info[:3]))}")


def _clock() -> Finding:
    """Later than this program was installed; how far it is off is the other nodes' to say (`freecloud events`)."""
    shown = time.strftime("%Y-%m-%d %H:%M UTC", time.gmtime())
    installed = Path(__file__).stat().st_mtime
    return _finding(
        time.time() > installed - 86_400, f"system time is {shown}", "set the clock; invites and tokens expire by it"
    )


def _descriptors() -> Finding:
    import resource  # not on Windows

    soft, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    enough = soft == resource.RLIM_INFINITY or soft >= DESCRIPTORS_MIN
    return _finding(enough, f"open file limit is {soft}", f"raise it with `ulimit -n {DESCRIPTORS_MIN}`")


def _kernel() -> Finding:
    """What the best sandbox asks of this machine; which one holds is tried by the daemon, and told by it."""
    missing = []
    if shutil.which("bwrap") is None:
        missing.append("install bubblewrap")
    for path, closed, remedy in (
        ("/proc/sys/kernel/unprivileged_userns_clone", "0", "set kernel.unprivileged_userns_clone=1"),
        ("/proc/sys/user/max_user_namespaces", "0", "raise user.max_user_namespaces"),
        ("/proc/sys/kernel/apparmor_restrict_unprivileged_userns", "1", "allow bwrap user namespaces in AppArmor"),
    ):
        if os.getuid() != 0 and _content(path) == closed:
            missing.append(remedy)
    if missing and _bubblewrap_runs():
        missing.clear()  # an AppArmor profile or a setuid bit lifts the restriction
    text = f"Linux {os.uname().release}"
    if missing:
        text += ": the bubblewrap sandbox cannot be used"
    return _finding(not missing, text, "; ".join(missing))


def _bubblewrap_runs() -> bool:
    import subprocess

    try:
        command = ["bwrap", "--unshare-user", "--ro-bind", "/", "/", "true"]
        return subprocess.run(command, capture_output=True, timeout=BUBBLEWRAP_S, check=False).returncode == 0
    except OSError, subprocess.TimeoutExpired:
        return False


def _content(path: str) -> str:
    try:
        return Path(path).read_text().strip()
    except OSError:
        return ""  # this kernel has no such switch


def _home(home: Path) -> Iterator[Finding]:
    try:
        state, disk = home.stat(), os.statvfs(home)
    except FileNotFoundError:
        yield _finding(False, f"state directory {home} does not exist", "start a node with `freecloud up`")
        return
    except OSError as error:
        yield _finding(False, f"cannot access {home}: {error.strerror}", "choose another --home")
        return
    free = disk.f_bavail * disk.f_frsize
    yield _finding(
        free > DISK_FREE_MIN, f"state directory {home} has {free >> 20} MiB free", f"free some disk space, {KEEP_STATE}"
    )
    if disk.f_files and disk.f_favail < FILES_FREE_MIN:
        yield _finding(False, f"the disk has only {disk.f_favail} free inodes", f"delete unneeded files, {KEEP_STATE}")
    if state.st_uid not in (os.getuid(), 0) and os.getuid() != 0:
        yield _finding(False, f"{home} belongs to another user", "run this as that user, or choose another --home")
    yield _closed(home)
    yield from _data_disk(home)
    yield from _stop_timeout(home)


def _data_disk(root: Path) -> Iterator[Finding]:
    from daemon.config.data_record import read_record
    from daemon.config.home import Home  # not on Windows
    from daemon.disk.directory import checked_marker

    if not os.access(Home(root).data_record, os.R_OK):
        return
    try:
        if (current := read_record(Home(root)).current) is None:
            return
        checked_marker(Home(root), current)
    except FreecloudError as error:
        yield _finding(False, f"{error.what}: {error.why}", error.hint)
        return
    free = shutil.disk_usage(current.path).free
    text = f"data directory {current.path} has {free >> 20} MiB free"
    yield _finding(free > DISK_FREE_MIN, text, "free some disk space, but delete nothing inside the data directory")
    if _mode(Path(current.path), follow=True) & 0o066:
        yield _finding(False, f"other users can access {current.path}", shlex.join(["chmod", "go-rw", current.path]))


def _stop_timeout(home: Path) -> list[Finding]:
    from cli.service.stop_timeout import stop_timeout_findings  # not on Windows
    from daemon.config.home import Home

    return stop_timeout_findings(Home(home))


def _closed(home: Path) -> Finding:
    """Check that other users cannot read the state directory.

    The fix is never recursive: apps run as other users and must be able to read their own code and dependencies.
    """
    too_open: dict[str, list[Path]] = {"go-rw": [], "go-rwx": []}
    try:
        for path in (home, *sorted(home.iterdir())):
            passable = path == home or path.name in PASSABLE
            if _mode(path, follow=path == home) & (0o066 if passable else 0o077):
                too_open["go-rw" if passable else "go-rwx"].append(path)
    except PermissionError:
        return _finding(True, "the state directory is private to another user")
    names = sorted(str(home) if path == home else path.name for paths in too_open.values() for path in paths)
    if not names:
        return _finding(True, "the state directory is private")
    more = f" and {len(names) - 3} more" if len(names) > 3 else ""
    fix = " && ".join(shlex.join(["chmod", mode, *map(str, paths)]) for mode, paths in too_open.items() if paths)
    return _finding(False, f"other users can access {', '.join(names[:3])}{more}", fix)


def _mode(path: Path, *, follow: bool) -> int:
    """Return the permission bits; none for a link, or for a temporary file that the daemon has just renamed."""
    try:
        mode = path.stat(follow_symlinks=follow).st_mode
    except FileNotFoundError:
        return 0
    return 0 if stat.S_ISLNK(mode) else stat.S_IMODE(mode)


def _daemon(client: Client, *, here: bool, keepalived_config: Path | None = None) -> Iterator[Finding]:
    try:
        certificate = _certificate(client)  # first, because it reloads changed files for the status too
        status: Status = client.get("/v1/status")
        nodes: list[Node] = client.get("/v1/nodes")["nodes"] if status["node"]["trusted"] else []
    except FreecloudError as error:
        yield from local_findings() if here and is_linux() else ()
        yield _finding(False, str(error.what), error.hint)
        return
    node, quorum = status["node"], status["quorum"]
    same = node["version"] == VERSION
    text = f"node {node['name']} is running version {node['version']}"
    yield _finding(
        same, text, f"this command is version {VERSION}; upgrade the older one, and restart the node if it was upgraded"
    )
    if not node["trusted"]:
        text = f"this untrusted node is connected to {output.count(status['links'], 'trusted node')}"
        yield _finding(status["links"] > 0, text, "start a trusted node, or check this machine's network")
        yield from _sandbox(node) if node["sandbox_problems"] else ()
        return
    versions = sorted({other["version"] for other in nodes if other["version"]})
    if len(versions) > 1:
        yield _finding(False, f"nodes run different versions: {', '.join(versions)}", "upgrade the older nodes")
    yield from _sandbox(node)
    yield from node_findings(client)
    yield from replication_findings(client)
    agrees = quorum["has_quorum"]
    text = "the mesh has a quorum" if agrees else "the mesh has no quorum"
    if not any(each["code"] == "no-quorum" for each in status.get("outages", [])):
        yield _finding(agrees, text, advice_for_lost_quorum("the other voters"))
    for name, address in sorted(node["addresses"].items()) if here else ():
        yield _port(name, str(address))
    yield from keepalived_findings(client, keepalived_config) if here else ()
    yield from loop_findings(client)
    yield from _certificate_findings(certificate) if certificate else ()
    outages = status.get("outages", [])
    for outage in outages:
        yield _finding(False, "; ".join([outage["summary"], *outage["effects"]]), outage["hint"])
    for other in nodes:
        if other["state"] == "down" and not any(other["name"] in each["nodes"] for each in outages):
            advice = advice_for_down_node(other["name"], is_hosted=bool(other["hosted"]))
            yield _finding(False, f"{other['name']} is down", advice)
    told = tuple(f"{other['name']} is down" for other in nodes if other["state"] == "down")
    told += tuple(text for outage in outages for text in outage["warnings"])
    told += SANDBOX_WARNINGS
    told += tuple(certificate["warnings"]) if certificate else ()
    is_alone = sum(other["trusted"] and other["state"] != "removed" for other in nodes) == 1
    for warning in status["warnings"]:
        if SMALL_MESH.match(warning) or warning.startswith(REPLICATING) or (is_alone and ONE_COPY.search(warning)):
            yield _finding(True, f"note: {warning}")
        elif not warning.startswith(told):
            yield _finding(False, warning)
    if missing := status.get("missing_backup"):  # the node works, so a script that checks it must not fail
        yield {"ok": True, "text": f"{missing['summary']} — {missing['hint']}", "hint": "", "is_warning": True}


def _certificate(client: Client) -> ApiCertificate | None:
    """Get the API's certificate. An untrusted node does not report one."""
    try:
        certificate: ApiCertificate = client.get("/v1/certificate")
    except RefusedError:
        return None
    return certificate


def _certificate_findings(certificate: ApiCertificate) -> Iterator[Finding]:
    if certificate["expires_at"] is not None:
        kind = "self-signed certificate" if certificate["source"] == "self-signed" else "certificate"
        text = f"browsers get the {kind} {certificate['path']} (expiry: {certificate['expires_at'][:10]})"
        yield _finding(True, f"{text}, with SHA-256 fingerprint {certificate['fingerprint']}")
    for warning in certificate["warnings"]:
        yield _finding(False, warning)


def _sandbox(node: ThisNode) -> Iterator[Finding]:
    """Name the sandbox, and say why each stronger level is unavailable. That is only a note if a weaker one works."""
    level = node["sandbox"].partition(",")[0]  # the name may go on with ", open network"
    problems = node["sandbox_problems"]
    text = f"app sandbox is {node['sandbox']}" + (f": {LACKS[level]}" if LACKS.get(level) else "")
    hint = "fix one of the causes below" if problems else "upgrade the node to see the cause"
    yield _finding(level != "none", text, hint)
    for problem in problems:
        text = f"the {problem['part']} sandbox is unavailable: {problem['reason']}"
        if problem["part"] == "network":
            yield _finding(False, f"{OPEN_NETWORK}: {problem['reason']}", problem["cure"])
        elif problem["part"] == "cgroups":
            yield _finding(
                True, f"note: apps have {problem['reason']}" + (f"; {problem['cure']}" if problem["cure"] else "")
            )
        elif problem["part"] == "files":
            yield _finding(True, f"note: {problem['reason']}; {problem['cure']}")
        elif problem["part"] == "services":
            yield _finding(True, f"note: this node runs no apps with `uses`: {problem['reason']}; {problem['cure']}")
        elif level == "none":
            yield _finding(False, text, problem["cure"])
        else:
            yield _finding(True, f"note: {text}" + (f"; {problem['cure']}" if problem["cure"] else ""))


def _port(name: str, address: str) -> Finding:
    """Whether this listener can be reached from here, and from how far it could be."""
    host, _, port = address.rpartition(":")
    asked = {"0.0.0.0": "127.0.0.1", "[::]": "::1"}.get(host, host.strip("[]"))  # noqa: S104 (compared, not bound)
    if host == "[::]" and name in ("ingress", "https"):
        asked = "127.0.0.1"  # these serve both families, and IPv6 may be switched off
    try:
        socket.create_connection((asked, int(port)), timeout=CONNECT_S).close()
    except OSError as error:
        why = error.strerror or str(error)
        return _finding(False, f"{name} address {address} is not reachable: {why}", "check this machine's firewall")
    near = " from this machine only" if host.startswith(LOOPBACK) else ""
    return _finding(True, f"{name} address {address} is reachable{near}")
