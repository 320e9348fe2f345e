"""`freecloud nodes add --ssh` on a machine with systemd. The virtual machine logs in to itself over loopback."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from tests.e2e.sshd import SSHD
from tests.e2e.vm import machine

pytestmark = [pytest.mark.nightly, pytest.mark.deadline(3600)]

SETUP = """
mv /opt/freecloud /opt/first
getent passwd sshd || echo sshd:x:101:100::/run/sshd:/bin/false >>/etc/passwd
mkdir -p /run/sshd /root/.ssh
cd /root/.ssh
ssh-keygen -q -t ed25519 -N '' -f id_ed25519
ssh-keygen -q -t ed25519 -N '' -f host_key
cp id_ed25519.pub authorized_keys
echo "127.0.0.1 $(cat host_key.pub)" >known_hosts
systemd-run --quiet /usr/sbin/sshd -D -f /dev/null -h /root/.ssh/host_key -o ListenAddress=127.0.0.1
first up --detach --name first --home /var/lib/first
"""
ADD = "first nodes add --home /var/lib/first --ssh root@127.0.0.1 --listen 127.0.0.1:6710 --json"
COMMAND = "/opt/freecloud/venv/bin/freecloud"


@pytest.mark.skipif(not SSHD.exists(), reason="openssh-server is not installed")
def test_the_node_becomes_a_service_and_a_second_run_restarts_that_service(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("tests.e2e.vm.COMMAND_S", 1800.0)  # the machine compiles slowly
    with machine(tmp_path) as vm:
        vm.sh(SETUP)
        vm.wait("ssh root@127.0.0.1 true")
        added = json.loads(vm.sh(f"{ADD} --name second --http 127.0.0.1:7780"))
        assert (added["joined"], added["service"], added["node"]["state"]) == (True, True, "alive")
        pid = vm.sh("systemctl show --value -p MainPID freecloud")
        assert vm.sh("cat /var/lib/freecloud/lock; systemctl is-enabled freecloud").split() == [pid, "enabled"]
        again = json.loads(vm.sh(ADD))
        assert (again["joined"], again["service"], again["node"]["id"]) == (False, True, added["node"]["id"])
        assert pid != vm.sh("systemctl show --value -p MainPID freecloud") == vm.sh("cat /var/lib/freecloud/lock")
        assert json.loads(vm.sh(f"{COMMAND} status --json"))["node"]["addresses"]["http"] == "127.0.0.1:7780"
        failed = vm.run(f"{ADD} --http 127.0.0.1:22")  # sshd has that port
        assert (failed.status, "was rolled back" in failed.out + failed.err) == (1, True), failed
        assert vm.sh("systemctl show --value -p MainPID freecloud") == vm.sh("cat /var/lib/freecloud/lock")
        assert json.loads(vm.sh(f"{COMMAND} status --json"))["node"]["addresses"]["http"] == "127.0.0.1:7780"
