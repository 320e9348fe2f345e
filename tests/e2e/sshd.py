"""Debian's sshd on a machine of the test's network, with its own mounts, accounts, keys and configuration."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.e2e.cluster import WAIT_S, Daemon, Done, wait_until
from tests.e2e.namespaces import Host

SSHD = Path("/usr/sbin/sshd")
PYTHON = Path(sys.executable).resolve()
PORT = 2222
USER, UID = "pi", 54321
PASSWORD = "only-for-this-test"

BOOT = """
set -e
cd "$1"
mount -t tmpfs tmpfs /run
mkdir -m 755 /run/sshd
for name in passwd group shadow; do mount --bind "$name" "/etc/$name"; done
case $3 in /opt/*) mkdir -p "opt/${3#/opt/}"; mount --bind "$3" "opt/${3#/opt/}" ;; esac
mount --rbind opt /opt
mount --bind var-lib /var/lib
mount --bind local-bin /usr/local/bin
exec "$2" -D -f sshd_config -E "$1/sshd.log"
"""

NOISY_RC = """
printf 'Welcome! {"error": "no newline follows"'
printf '\\033]0;title\\007motd on stderr\\n' >&2
"""


class Machine:
    """A machine without systemd. It has root, and a user with a noisy rc file and a space in the home's path."""

    def __init__(self, folder: Path, host: Host) -> None:
        self.folder, self.host = folder, host
        self.home = folder / "pi's home"
        self.config = folder / "ssh_config"
        self.key = folder / "key"
        self.log = folder / "sshd.log"
        self.python = folder / "local-bin" / PYTHON.name
        for name in ("", "opt", "var-lib", "local-bin", "root", self.home.name):
            (folder / name).mkdir(mode=0o755)
        (self.home / ".bashrc").write_text(NOISY_RC)
        os.chown(self.home, UID, UID)
        self.add_python()
        self._write_accounts()
        self._write_configuration()
        self._start()

    def add_python(self) -> None:
        """Put the tests' Python into the machine's /usr/local/bin, which hides that of the host."""
        if PYTHON.is_relative_to("/usr/local/bin"):
            shutil.copy(PYTHON, self.python)
        else:
            self.python.symlink_to(PYTHON)

    def boot(self) -> None:
        """Start sshd again with new mounts, after the machine's processes have been killed."""
        self.server.wait(WAIT_S)
        self.log.unlink()
        self._start()
        self.wait_until_listening()

    def wait_until_listening(self) -> None:
        wait_until("sshd listens", lambda: "Server listening" in self.log.read_text())

    def node(self, user: str) -> Daemon:
        """Return the node in this user's default state directory, as seen from outside the machine."""
        return Daemon(
            user, self.folder / "var-lib/freecloud" if user == "root" else self.home / ".local/share/freecloud"
        )

    def flags(self, user: str) -> tuple[str, ...]:
        """Return the flags of `nodes add` that log in here with a key."""
        files = "--ssh-config", str(self.config), "--ssh-identity", str(self.key)
        return "--ssh", f"{user}@{self.host.address}", "--ssh-port", str(PORT), *files

    def run(self, user: str, script: str, timeout: float = 120) -> Done:
        """Run a shell command in a session of this user."""
        login = ["ssh", "-TF", str(self.config), "-i", str(self.key), "-p", str(PORT), f"{user}@{self.host.address}"]
        done = subprocess.run(
            [*self.host.prefix, *login, script], input="", capture_output=True, text=True, timeout=timeout
        )
        return Done(done.returncode, done.stdout, done.stderr)

    @property
    def inside(self) -> tuple[str, ...]:
        """Put before a command, runs it as root on this machine, with its mounts."""
        return "nsenter", f"--target={self.server.pid}", "--mount", "--net", "--wd=/"

    def logins(self) -> int:
        return self.log.read_text().count("Accepted ")

    def _start(self) -> None:
        arguments = str(self.folder), str(SSHD), os.path.realpath(sys.base_prefix)
        command = [*self.host.prefix, "unshare", "--mount", "sh", "-c", BOOT, "sh", *arguments]
        self.server = subprocess.Popen(command, stdin=subprocess.DEVNULL)

    def _write_accounts(self) -> None:
        hashed = subprocess.check_output(["openssl", "passwd", "-6", "-stdin"], input=PASSWORD, text=True).strip()
        (self.folder / "passwd").write_text(
            f"root:x:0:0::{self.folder}/root:/bin/sh\n{USER}:x:{UID}:{UID}::{self.home}:/bin/bash\n"
            "sshd:x:65533:65534::/run/sshd:/usr/sbin/nologin\n"
        )
        (self.folder / "group").write_text(f"root:x:0:\n{USER}:x:{UID}:\nnogroup:x:65534:\n")
        (self.folder / "shadow").write_text(f"root:*:1::::::\n{USER}:{hashed}:1::::::\n")

    def _write_configuration(self) -> None:
        for name in ("key", "host_key"):
            subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", self.folder / name], check=True)
        (self.folder / "sshd_config").write_text(
            f"ListenAddress {self.host.address}:{PORT}\nHostKey {self.folder}/host_key\nPidFile none\nUsePAM no\n"
            f"StrictModes no\nAuthorizedKeysFile {self.key}.pub\nPermitRootLogin prohibit-password\n"
        )
        (self.folder / "known_hosts").write_text(
            f"[{self.host.address}]:{PORT} {(self.folder / 'host_key.pub').read_text()}"
        )
        self.config.write_text(
            f"UserKnownHostsFile {self.folder}/known_hosts\nGlobalKnownHostsFile none\nStrictHostKeyChecking yes\n"
            "IdentityAgent none\nIdentityFile none\nIdentitiesOnly yes\nRequestTTY force\n"
        )


@contextmanager
def machine(folder: Path, host: Host) -> Iterator[Machine]:
    """Start the machine's sshd, and end it and the machine's nodes afterwards."""
    made = Machine(folder, host)
    try:
        made.wait_until_listening()
        yield made
    finally:
        for user in ("root", USER):
            made.node(user).destroy()
        made.server.terminate()
        made.server.wait()
