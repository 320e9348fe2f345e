"""`freecloud service` and cgroups v2 under a real systemd, in a virtual machine."""

from __future__ import annotations

import shlex
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from tests.e2e.vm import USER, Machine, machine
from tests.tools.schema_check import misfits_printed

pytestmark = [pytest.mark.nightly, pytest.mark.deadline(1800)]

WEB = """\
import os, signal, socket, sys, time, uuid
signal.signal(signal.SIGTERM, lambda *_: (print("stopped gracefully", flush=True), sys.exit()))
server, run = socket.create_server(("127.0.0.1", int(os.environ["PORT"]))), uuid.uuid4().hex.encode()
while True:
    with server.accept()[0] as client:
        if b"/greedy" in client.recv(4096) and not os.fork():
            taken = b"x" * 200_000_000
            time.sleep(600)
        client.sendall(b"HTTP/1.1 200 OK\\r\\nContent-Length: 32\\r\\nConnection: close\\r\\n\\r\\n" + run)
"""
MANIFEST = """\
name: web
command: python3 -S web.py
resources: {memory: 64Mi, disk: 16Mi, cpu: 0.5}
health: {timeout: 30s}
rollout: {deadline: 300s}
"""


@dataclass(frozen=True)
class Node:
    """A node in the machine, and the unit that runs it."""

    vm: Machine
    home: str
    user: str = ""
    unit: str = "freecloud"

    def _script(self, script: str) -> str:
        return f"export FREECLOUD_HOME={shlex.quote(self.home)}\n{script}"

    def sh(self, script: str) -> str:
        return self.vm.sh(self._script(script), user=self.user)

    def fails(self, script: str, status: int) -> str:
        done = self.vm.run(self._script(script), user=self.user)
        assert done.status == status, done
        return done.err

    def systemctl(self, words: str) -> str:
        return self.sh(f"systemctl {'--user' if self.user else ''} {words} {self.unit}")

    def show(self, name: str) -> str:
        return self.systemctl(f"show --value -p {name}")

    def deploy(self) -> None:
        files = f"printf %s {shlex.quote(WEB)} >web.py; printf %s {shlex.quote(MANIFEST)} >app.yaml"
        self.sh(f"cd $(mktemp -d); {files}; freecloud deploy")

    def answer(self, path: str = "") -> str:
        """Return the id of the app's process, through the ingress."""
        return self.vm.wait(f"curl -sf http://127.0.0.1:6781/apps/web/{path}")

    def app_group(self) -> str:
        """Return the directory of the app's cgroup."""
        return "/sys/fs/cgroup" + self.vm.sh("cut -d: -f3 /proc/$(pgrep -nf '^[^ ]*python[0-9.]* -S web.py')/cgroup")

    def limits(self) -> dict[str, str]:
        lines = self.vm.sh(f"cd '{self.app_group()}'; grep -s . memory.max pids.max cpu.weight || true").splitlines()
        return dict(line.partition(":")[::2] for line in lines)

    def check_oom_kill_spares_the_daemon(self) -> None:
        pid = self.show("MainPID")
        assert self.limits() == {"memory.max": str(64 << 20), "pids.max": "512", "cpu.weight": "50"}
        self.answer("greedy")
        self.vm.wait(f"grep -q '^oom_kill [1-9]' '{self.app_group()}/memory.events'")
        self.vm.wait(f"grep -rq 'child process was' {shlex.quote(self.home)}/logs")
        assert (self.show("MainPID"), self.show("ActiveState")) == (pid, "active")
        assert self.answer()

    def check_app_survives(self, restart: str) -> None:
        run, pid, limits = self.answer(), self.show("MainPID"), self.limits()
        self.systemctl(restart)
        self.vm.wait(f"! test -d /proc/{pid}")
        assert self.answer() == run
        assert self.show("MainPID") not in (pid, "0")
        assert self.limits() == limits


@pytest.fixture
def vm(tmp_path: Path) -> Iterator[Machine]:
    with machine(tmp_path) as booted:
        yield booted
        (tmp_path / "journal").write_text(booted.run("journalctl --no-pager").out)


def test_a_system_service_takes_over_a_daemon_and_keeps_its_apps(vm: Machine) -> None:
    node = Node(vm, '/var/lib/my "cloud" 100% $HOME')
    node.sh("echo secret >'/root/pass %h $x'")
    environment = "FREECLOUD_PASSPHRASE_FILE='/root/pass %h $x' no_proxy='a\"b$c,*'"
    node.sh(f"{environment} freecloud up --detach --http 127.0.0.1:7780 --unsandboxed")
    assert "no cgroup limits on memory, pids, cpu: the node was not started as a" in node.sh("freecloud doctor")
    node.deploy()
    run = node.answer()

    installed = node.sh("freecloud service install --json")
    assert not misfits_printed("service install", installed)
    assert "127.0.0.1:7780" in installed
    assert node.answer() == run
    assert node.sh("systemd-analyze verify /etc/systemd/system/freecloud.service 2>&1") == ""
    assert 'no_proxy=a"b$c,*' in node.sh(f"cat /proc/{node.show('MainPID')}/environ").split("\0")
    assert "cgroup" not in node.sh("freecloud doctor")

    node.sh("freecloud apps restart web")
    node.check_oom_kill_spares_the_daemon()
    node.check_app_survives("kill --kill-whom=main -s KILL")
    node.check_app_survives("restart")

    run = node.answer()
    assert "not an address of this machine" in node.fails("freecloud service install --sql 10.9.9.9:6754", 2)
    node.sh("ip address add 10.9.9.9/32 dev lo; freecloud service install --sql 10.9.9.9:6754")
    text = node.systemctl("cat")
    assert "--http=127.0.0.1:7780 --sql=10.9.9.9:6754 --unsandboxed" in text
    assert "wait-for-addresses 10.9.9.9" in text
    assert node.answer() == run

    assert not misfits_printed("service uninstall", node.sh("freecloud service uninstall --json"))
    assert node.sh("pgrep -f '[w]eb.py|-m [d]aemon' || true; find /etc/systemd -name 'freecloud*'") == ""
    assert node.sh('ls "$FREECLOUD_HOME/identity"')
    vm.wait("! systemctl list-units 'freecloud*' | grep -q freecloud-apps")


def test_a_stop_that_was_meant_or_a_refusal_is_not_undone(vm: Machine) -> None:
    node = Node(vm, "/var/lib/freecloud")
    node.sh("echo secret >/root/pass; FREECLOUD_PASSPHRASE_FILE=/root/pass freecloud up --detach")
    error = node.fails("echo wrong >/root/wrong; freecloud service install --passphrase-file /root/wrong", 1)
    assert "freecloud.service did not start" in error
    assert "passphrase" in error
    assert node.show("LoadState") == "not-found"
    vm.wait(f"freecloud status --home {node.home}")  # the previous daemon is back

    node.sh("systemd-creds encrypt --name=freecloud-passphrase /root/pass /root/pass.cred")
    node.sh("freecloud service install --encrypted-passphrase-file /root/pass.cred")
    node.sh("freecloud down")
    vm.wait("systemctl show freecloud -p SubState | grep -q dead")
    assert node.show("NRestarts") == "0"

    node.sh('echo "nonsense = 1" >"$FREECLOUD_HOME/freecloud.toml"; systemctl start freecloud')
    vm.wait("systemctl -q is-failed freecloud")
    assert (node.show("ExecMainStatus"), node.show("NRestarts")) == ("2", "0")
    node.sh("freecloud service uninstall")
    assert "does not exist" in node.fails("freecloud service uninstall", 3)


def test_a_user_service_has_limits_and_returns_after_a_boot_without_the_memory_controller(vm: Machine) -> None:
    node = Node(vm, f"/home/{USER}/.local/share/freecloud", user=USER)
    assert f"sudo loginctl enable-linger {USER}" in node.fails("freecloud service install", 5)
    vm.sh(f"loginctl enable-linger {USER}")
    node.sh("echo secret >pass; freecloud service install --passphrase-file pass")
    assert node.sh("systemd-analyze --user verify .config/systemd/user/freecloud.service 2>&1") == ""
    node.deploy()
    node.check_oom_kill_spares_the_daemon()
    node.check_app_survives("kill --kill-whom=main -s KILL")

    vm.power_off()
    vm.boot("cgroup_disable=memory")
    assert node.answer()
    assert vm.sh(f"grep -r 'stopped gracefully' {node.home}/logs")
    assert node.limits() == {"pids.max": "512", "cpu.weight": "50"}
    note = node.sh("freecloud doctor | grep cgroup")
    assert "no cgroup limits on memory: the kernel has no memory controller; add cgroup_enable=memory" in note
    node.answer("greedy")
    vm.wait(f"grep -rq 'ended: .*memory' {node.home}/logs")  # the shim enforces the limit
    assert node.show("NRestarts") == "0"


def test_a_service_moves_to_a_data_disk_and_waits_for_it_after_a_boot(vm: Machine, tmp_path: Path) -> None:
    subprocess.run(["mke2fs", "-q", "-t", "ext4", tmp_path / "second-disk", "2G"], check=True)
    second_disk, mount = "ubd1=/scratch/second-disk", "mkdir -p /mnt/data; mount /dev/ubdb /mnt/data"
    vm.power_off()
    vm.boot(second_disk)
    vm.sh(mount)
    node = Node(vm, "/var/lib/freecloud")
    node.sh("freecloud service install")
    node.deploy()
    node.sh("head -c 300000 /dev/urandom >/root/photo; freecloud storage upload /root/photo")
    assert "service install" in node.sh("freecloud disk move /mnt/data/freecloud 2>&1")
    node.sh("freecloud service install")
    assert "mnt-data.mount" in node.show("After").split()
    assert node.answer() and node.show("NRestarts") == "0"

    vm.power_off()
    vm.boot(second_disk)
    vm.wait(f"freecloud status --home {node.home} 2>&1 | grep -q 'waiting for its data disk'")
    assert node.show("ActiveState") == "active" and vm.sh("ls -A /mnt/data") == ""
    vm.sh(mount)
    assert node.answer()
    node.sh("freecloud storage cat photo | cmp - /root/photo")
    assert node.show("NRestarts") == "0"


def test_a_shutdown_moves_an_app_to_another_node_first(vm: Machine) -> None:
    node, peer = Node(vm, "/var/lib/freecloud"), Node(vm, "/var/lib/peer", unit="peer")
    node.sh("freecloud service install")
    node.deploy()
    ports = " ".join(f"--{name} 127.0.0.1:0" for name in ("listen", "http", "ingress", "sql", "s3"))
    peer.sh(f"freecloud join {node.sh('freecloud invite')} --name peer --detach {ports}")
    peer.sh("freecloud service install --unit peer")
    # The peer stands for another machine, so it must stop last.
    vm.sh("mkdir /etc/systemd/system/peer.service.d")
    vm.sh("printf '[Unit]\\nBefore=freecloud.service' >/etc/systemd/system/peer.service.d/last.conf")
    vm.sh("systemctl daemon-reload")
    node.sh("freecloud health --can-stop --wait")

    vm.power_off()
    vm.boot()
    journal = vm.sh("journalctl --no-pager --boot=-1 --identifier=freecloud")
    assert "moving apps to other nodes for at most 90 s" in journal
    assert "cannot move the apps" not in journal and "not all apps have moved" not in journal
    assert vm.sh(f"grep -r 'stopped gracefully' {peer.home}/logs")
    assert node.answer()


@pytest.mark.parametrize("delegate", ["no", "yes"])
def test_a_unit_written_by_hand(vm: Machine, delegate: str) -> None:
    node = Node(vm, "/var/lib/freecloud", unit="mine")
    vm.sh("systemd-run -u neighbour -p Delegate=yes sleep infinity")  # enables all controllers in system.slice
    settings = f"-p Delegate={delegate} -p KillMode=process -p Restart=always -p MemoryMax=900M -E FREECLOUD_HOME"
    node.sh(f"systemd-run -u mine {settings} /opt/freecloud up")
    vm.wait(f"freecloud status --home {node.home}")
    node.deploy()
    assert vm.sh(f"cat {node.app_group()}/../memory.max") == str(804 << 20)  # less the daemon's share
    node.check_oom_kill_spares_the_daemon()
    node.check_app_survives("kill --kill-whom=main -s KILL")
    assert "Ignoring unknown" not in vm.sh("systemctl daemon-reload; journalctl --no-pager")
    assert "belongs to mine.service" in node.fails("freecloud service install", 4)
