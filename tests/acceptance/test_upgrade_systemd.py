"""`freecloud upgrade` of a system service and a user's service, in a virtual machine that logs in to itself."""

from __future__ import annotations

import json
import sysconfig
from pathlib import Path

import pytest

from daemon.version import FEATURE_LEVEL, VERSION
from tests.e2e.sshd import PYTHON, SSHD
from tests.e2e.upgrades import NEXT, next_build, this_build
from tests.e2e.vm import USER, Machine, machine
from tests.tools.docs import ROOT

pytestmark = [pytest.mark.nightly, pytest.mark.deadline(7200)]

# Each installation has pip's script, and finds the checkout through PYTHONPATH, which the units then record.
INSTALL = """
{python} -m venv --without-pip ~/env
echo {packages} > $(echo ~/env/lib/python*/site-packages)/dependencies.pth
printf '#!%s/env/bin/python\\nfrom cli.main import main\\nraise SystemExit(main())\\n' ~ > ~/env/bin/freecloud
chmod +x ~/env/bin/freecloud
export PYTHONPATH={root} PATH=/usr/sbin:/usr/bin FREECLOUD_TIMING=patient
"""
SSHD_SETUP = f"""
rm /opt/freecloud
getent passwd sshd || echo sshd:x:101:100::/run/sshd:/bin/false >>/etc/passwd
mkdir -p /run/sshd /root/.ssh
cd /root/.ssh
ssh-keygen -q -t ed25519 -N '' -f id_ed25519
ssh-keygen -q -t ed25519 -N '' -f host_key
cp id_ed25519.pub /etc/authorized_keys
echo "127.0.0.1 $(cat host_key.pub)" >known_hosts
systemd-run --quiet /usr/sbin/sshd -D -f /dev/null -h /root/.ssh/host_key -o ListenAddress=127.0.0.1 \\
    -o AuthorizedKeysFile=/etc/authorized_keys
loginctl enable-linger {USER}
"""
HOME = "--home /var/lib/freecloud"
FAILS_AT_START = {"daemon/startup/supervisor.py": "async def run_node(*_): raise RuntimeError('a fault at start')"}


def nodes(vm: Machine, variables: str = "") -> list[dict]:
    status = f"{variables} ~/env/bin/freecloud status --json"
    return [json.loads(each)["node"] for each in (vm.wait(f"{status} {HOME}"), vm.wait(status, user=USER))]


@pytest.mark.skipif(not SSHD.exists(), reason="openssh-server is not installed")
def test_services_return_from_a_broken_build_and_boot_into_a_good_one(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("tests.e2e.vm.COMMAND_S", 3000.0)  # the machine compiles slowly
    wheel = this_build(tmp_path / "wheels")
    broken, good = (
        f"/scratch/wheels/{each.name}" for each in (next_build(wheel, "9.0.1", added=FAILS_AT_START), next_build(wheel))
    )
    install = INSTALL.format(python=PYTHON, packages=sysconfig.get_path("purelib"), root=ROOT)
    with machine(tmp_path) as vm:
        vm.sh(SSHD_SETUP)
        vm.sh(f"{install}~/env/bin/freecloud service install --name first --http 127.0.0.1:7780 {HOME}")
        token = vm.sh(f"PYTHONPATH={ROOT} ~/env/bin/freecloud invite {HOME}")
        join = f"~/env/bin/freecloud join {token} --detach --name second --listen 127.0.0.1:6710"
        vm.sh(f"{install}{join}; ~/env/bin/freecloud service install", user=USER)
        vm.wait(f"ssh {USER}@127.0.0.1 true")
        before, unit = nodes(vm, f"PYTHONPATH={ROOT}"), vm.sh("cat /etc/systemd/system/freecloud.service")
        upgrade = f"PYTHONPATH={ROOT} ~/env/bin/freecloud upgrade {HOME} --watch 1s"

        failed = vm.run(f"{upgrade} {broken}")
        assert (failed.status, "RuntimeError at" in failed.err, "first returned" in failed.err) == (1, True, True), (
            failed
        )
        assert vm.sh("cat /etc/systemd/system/freecloud.service") == unit
        assert [node["version"] for node in nodes(vm, f"PYTHONPATH={ROOT}")] == [VERSION] * 2

        vm.sh(f"{upgrade} {good} --ssh {USER}@127.0.0.1")
        vm.power_off()
        vm.boot()
        after = nodes(vm)
        assert [(node["version"], node["feature_level"]) for node in after] == [(NEXT, FEATURE_LEVEL + 1)] * 2
        assert [node["addresses"] for node in after] == [node["addresses"] for node in before]
        assert [vm.sh("~/env/bin/freecloud version", user=user) for user in ("", USER)] == [f"freecloud {NEXT}"] * 2
