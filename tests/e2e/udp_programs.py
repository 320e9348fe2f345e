"""Real programs that serve UDP, for containers: Debian's dnsmasq, and Syncthing from conda-forge."""

from __future__ import annotations

import re
import shutil
import subprocess
from pathlib import Path

import dns.exception
import dns.message
import dns.query

from tests.e2e import images
from tests.e2e.cluster import Daemon
from tests.e2e.containers import CACHE

DNSMASQ = shutil.which("dnsmasq") or shutil.which("dnsmasq", path="/usr/sbin")
SYNCTHING = CACHE / "syncthing" / "bin" / "syncthing"

ZONE, ANSWER = "home.test", "192.0.2.80"
"""dnsmasq gives this address to every name of the zone. It has no upstream server."""

DNSMASQ_COMMAND = [
    *("/bin/dnsmasq", "--no-daemon", "--no-resolv", "--no-hosts", "--log-queries", "--log-facility=-"),
    *("--user=", "--group=", f"--address=/{ZONE}/{ANSWER}"),
]

SYNCTHING_CONFIG = """\
<configuration version="51">
  <folder id="shared" path="/sync" rescanIntervalS="2" fsWatcherEnabled="false"><device id="{peer}"/></folder>
  <device id="{peer}"><address>quic://{address}</address></device>
  <gui enabled="false"/>
  <options>
    <listenAddress>quic://0.0.0.0:22000</listenAddress>
    <reconnectionIntervalS>5</reconnectionIntervalS>
    <globalAnnounceEnabled>false</globalAnnounceEnabled>
    <localAnnounceEnabled>false</localAnnounceEnabled>
    <relaysEnabled>false</relaysEnabled>
    <natEnabled>false</natEnabled>
    <stunKeepaliveStartS>0</stunKeepaliveStartS>
    <autoUpgradeIntervalH>0</autoUpgradeIntervalH>
    <urAccepted>-1</urAccepted>
    <crashReportingEnabled>false</crashReportingEnabled>
  </options>
</configuration>
"""


def missing(*, syncthing: bool = False) -> str | None:
    if DNSMASQ is None:
        return "needs Debian's dnsmasq-base package"
    if syncthing and not SYNCTHING.exists():
        return "needs Syncthing from conda-forge (tests/system-packages.sh nightly)"
    return images.missing()


def dnsmasq_files() -> dict[str, Path]:
    assert DNSMASQ is not None
    return _with_libraries(Path(DNSMASQ))


def _with_libraries(program: Path) -> dict[str, Path]:
    """Return the files that a program needs, by their paths in an image. Go's need the loader, which ldd omits."""
    linked = subprocess.run(["ldd", program, "/bin/sh"], capture_output=True, text=True, check=True).stdout
    return {f"bin/{program.name}": program} | {path[1:]: Path(path) for path in re.findall(r"(/\S+) \(", linked)}


def dnsmasq_archive(folder: Path) -> Path:
    return _archive(folder, "dns", dnsmasq_files(), DNSMASQ_COMMAND)


def syncthing_archive(folder: Path) -> Path:
    """Return an image that expects the files of `syncthing_identity` and `configure_syncthing` in /config."""
    command = ["/bin/syncthing", "serve", "--home=/config", "--no-browser", "--no-restart", "--no-upgrade"]
    return _archive(folder, "syncthing", _with_libraries(SYNCTHING), command)


def _archive(folder: Path, name: str, files: dict[str, Path], command: list[str]) -> Path:
    entries = {path: images.Entry(source, 0o755) for path, source in files.items()}
    images.make_image(folder / f"{name}-image", files=entries, config={"Cmd": command, "ExposedPorts": None})
    return images.save_archive(folder / f"{name}-image", folder / f"{name}.tar", f"test/{name}:1")


def syncthing_identity(home: Path) -> str:
    """Write a device's key to a folder, and return its id."""
    words = [SYNCTHING, "generate", "--no-port-probing", "--home", home]
    done = subprocess.run(words, capture_output=True, text=True, check=True)
    return re.findall(r"device=(\S+)", done.stdout + done.stderr)[0]


def configure_syncthing(home: Path, peer: str, address: str) -> None:
    """Share /sync with one peer over QUIC, and contact nobody else."""
    (home / "config.xml").write_text(SYNCTHING_CONFIG.format(peer=peer, address=address))


def answers(label: str, server: str, *, port: int = 53, source: str | None = None, tcp: bool = False) -> bool:
    """Ask for a name of the zone. dnspython rejects a reply from another address than the server's."""
    ask = dns.query.tcp if tcp else dns.query.udp
    try:
        reply = ask(dns.message.make_query(f"{label}.{ZONE}", "A"), server, timeout=2, port=port, source=source)
    except dns.exception.Timeout, EOFError, ConnectionError:
        return False
    return str(reply.answer[0][0]) == ANSWER


def logged_clients(node: Daemon, app: str, label: str) -> set[str]:
    """Return the addresses that dnsmasq has logged for a name."""
    return set(re.findall(rf"query\[A\] {label}\.{ZONE} from (\S+)", node.run("apps", "logs", app).out))
