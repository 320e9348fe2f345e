"""The /etc of a sandboxed app: selected files of the host, and its own passwd, group and hosts."""

from __future__ import annotations

import os
from collections.abc import Sequence
from pathlib import Path

from scheduler.runtimes.procfs import read_file
from scheduler.runtimes.runtime import Launch
from scheduler.runtimes.shim_resolver import COPY_NAME
from scheduler.runtimes.socket_rules import service_address

USER = "app"
RESOLVER = "/etc/resolv.conf"

HOST_NAME_CHARACTERS_MAX = 63

SHARED = (
    "alternatives", "ca-certificates", "ca-certificates.conf", "crypto-policies", "debian_version", "fonts", "gai.conf",
    "group", "host.conf", "hosts", "java", "ld.so.cache", "ld.so.conf", "ld.so.conf.d", "locale.alias", "localtime",
    "lsb-release", "maven/logging", "maven/m2.conf", "mime.types", "nsswitch.conf", "os-release", "passwd", "perl",
    "php", "protocols", "redhat-release", "resolv.conf", "services", "terminfo", "timezone",
    "pki/ca-trust", "pki/java", "pki/trust", "pki/tls/cert.pem", "pki/tls/certs", "pki/tls/ct_log_list.cnf",
    "pki/tls/fips_local.cnf", "pki/tls/openssl.cnf", "pki/tls/openssl.d",
    "ssl/ca-bundle.pem", "ssl/cert.pem", "ssl/certs", "ssl/ct_log_list.cnf", "ssl/engdef.d", "ssl/engines.d",
    "ssl/openssl.cnf", "ssl/openssl.cnf.d",
)  # fmt: skip
"""Named one by one, because the rest of /etc can hold credentials."""

SHARED_PATTERNS = ("java-*", "java[0-9]*")


def shared_paths() -> list[str]:
    """Return the paths under /etc that apps may read. Some may not exist."""
    versioned = sorted(str(path) for pattern in SHARED_PATTERNS for path in Path("/etc").glob(pattern))
    return [*(f"/etc/{name}" for name in SHARED), *versioned]


def write_own_files(launch: Launch, uid: int, gid: int) -> dict[str, str]:
    """Write the app's passwd, group and hosts to its run directory. Return their paths by the path they replace."""
    home = str(launch.directory)
    if ":" in home or "\n" in home:
        home = "/"  # passwd cannot quote these
    contents = {
        "passwd": os.fsencode(f"{USER}:x:{uid}:{gid}::{home}:/bin/sh\n") + read_file("/etc/passwd"),
        "group": f"{USER}:x:{gid}:\n".encode() + read_file("/etc/group"),
        "hosts": hosts_file(read_file("/etc/hosts"), host_name(launch.replica_id), [host for host, _ in launch.uses]),
    }
    for name, content in contents.items():
        (launch.run_folder / name).write_bytes(content)
        (launch.run_folder / name).chmod(0o644)
    return {f"/etc/{name}": str(launch.run_folder / name) for name in contents}


def copy_resolver(launch: Launch) -> str:
    """Copy the machine's resolv.conf to the run's folder, where the shim keeps it current. Return the copy's path."""
    copy = launch.run_folder / COPY_NAME
    copy.write_bytes(read_file(RESOLVER))
    copy.chmod(0o644)
    return str(copy)


def resolver_identity() -> tuple[int, int]:
    """Return the device and the inode of the machine's resolv.conf, or zeros if there is none."""
    try:
        status = Path(RESOLVER).stat()
    except OSError:
        return 0, 0
    return status.st_dev, status.st_ino


def host_name(replica_id: str) -> str:
    """Return the id of a replica or a run as a host name. One that is too long keeps its start and its number."""
    if len(replica_id) <= HOST_NAME_CHARACTERS_MAX:
        return replica_id
    number = replica_id.rpartition(".")[2][-20:]
    return f"{replica_id[: HOST_NAME_CHARACTERS_MAX - len(number) - 1].rstrip('.-')}.{number}"


def hosts_file(of_host: bytes, hostname: str, services: Sequence[str] = ()) -> bytes:
    """Return the host's file with the sandbox's host name added, and with `localhost` meaning only 127.0.0.1.

    A server told to listen on `localhost` may otherwise choose ::1, which health checks and requests do not use. The
    names of `services` get their addresses, and no others.
    """
    lines = [b"127.0.0.1 localhost" + (b"" if hostname in services else f" {hostname}".encode())]
    lines += [f"{service_address(number)} {name}".encode() for number, name in enumerate(services, 1)]
    taken = {name.encode() for name in ("localhost", *services)}
    for line in of_host.splitlines():
        words = [word for word in line.partition(b"#")[0].split() if word.lower() not in taken]
        if len(words) > 1:
            lines.append(b" ".join(words))
    return b"\n".join([*lines, b""])
