"""Containers across a daemon's crash, and on the node of an ordinary user with cgroups v2, in a virtual machine."""

from __future__ import annotations

import json
import os
import secrets
import shlex
import shutil
import signal
from pathlib import Path

import pytest

from scheduler.runtimes.procfs import start_time_of
from tests.e2e import images
from tests.e2e.cluster import cluster, wait_until
from tests.e2e.secret_search import descendants, files_in, found_in
from tests.e2e.vm import USER, Machine, machine
from tests.tools.restic import require_restic
from tests.unit.scheduler_runtime.targets import require_own_network

pytestmark = [pytest.mark.nightly, pytest.mark.skipif(bool(images.missing()), reason=str(images.missing()))]

START = f"""\
#!/bin/sh
cat /proc/sys/kernel/random/uuid > /www/index.html
mkdir -p /data/own /closed; chown app /data/own /closed; chmod 700 /data/own /closed
exec su app -c 'touch /closed/file; trap "echo stopped gracefully; exit" TERM; httpd -f -p {images.PORT} -h /www & wait'
"""
"""As in official images, root prepares the volume and then drops its privileges. The page names the run."""

PATIENT = "health: {timeout: 60s}\nrollout: {deadline: 500s}\n"
DOCKERFILE = f"""\
FROM scratch
COPY busybox /bin/
RUN ["/bin/busybox", "sh", "-c", "busybox --install -s /bin; mkdir /www; echo built > /www/index.html; chown 77 /www"]
EXPOSE {images.PORT}
CMD ["httpd", "-f", "-p", "{images.PORT}", "-h", "/www"]
"""


def write_web(folder: Path, lines: str) -> None:
    (folder / "web").mkdir()
    (folder / "web" / "app.yaml").write_text(f"name: web\nimage: test/web\nsecrets: [KEY]\n{lines}")
    images.make_image(folder / "layout", files={"start": START}, config={"Cmd": ["/start"]})
    images.save_archive(folder / "layout", folder / "web.tar")


def test_a_container_outlives_its_daemon_but_not_its_shim_and_its_secret_reaches_no_disk(tmp_path: Path) -> None:
    require_own_network()
    write_web(tmp_path, "secret_files: {/run/secrets/file: KEY}\n")
    secret = secrets.token_hex(16)
    with cluster(tmp_path / "mesh") as mesh:
        [node] = mesh.start(1)
        assert node.run("secrets", "set", "KEY", stdin=secret).status == 0
        done = node.run("deploy", str(tmp_path / "web"), "--image-archive", str(tmp_path / "web.tar"))
        assert done.status == 0, done.err

        def page() -> bytes | None:
            status, _, body = node.get("web")
            return body if status == 200 else None

        run = wait_until("the app answers", page)
        node.kill_daemon()
        node.up()
        assert wait_until("the app answers again", page) == run
        assert node.run("apps", "exec", "web", "--", "cat", "/run/secrets/file").out.strip() == secret
        assert found_in(files_in(node.home), {"KEY": secret.encode()}) == set()

        [record] = [json.loads(path.read_bytes()) for path in (node.home / "apps").glob("web-*/run/status.json")]
        processes = descendants(record["shim_pid"])
        os.kill(record["shim_pid"], signal.SIGKILL)
        wait_until("a new container answers", lambda: page() not in (None, run))
        assert len(processes) >= 5
        assert [pid for pid in processes if start_time_of(pid)] == []
        assert not Path(record["secrets_folder"]).exists()
        assert str(node.home) not in Path("/proc/self/mountinfo").read_text()


@pytest.mark.deadline(3600)
def test_an_ordinary_user_runs_builds_and_snapshots_containers(tmp_path: Path) -> None:
    require_restic()
    with machine(tmp_path) as vm:
        share_files(tmp_path / "given")
        node = UsersNode(vm)
        node.install()
        node.check_image()
        node.check_copies_and_datagrams()
        node.check_volume()
        node.check_build_and_services()
        node.check_removal()


def share_files(folder: Path) -> None:
    """Write the files that the machine finds in /scratch/given."""
    (folder / "built").mkdir(parents=True)
    write_web(folder, "resources: {memory: 96Mi, disk: 16Mi}\nvolumes: {data: /data}\n" + PATIENT)
    (folder / "built" / "Dockerfile").write_text(DOCKERFILE)
    (folder / "built" / "app.yaml").write_text("name: built\ndockerfile: true\ninit: true\nuses: [web]\n" + PATIENT)
    shutil.copy(str(shutil.which("busybox")), folder / "built")
    shutil.copy(str(shutil.which("restic")), folder)


class UsersNode:
    """The steps of that test, which share one machine because it takes minutes to start a node in it."""

    def __init__(self, vm: Machine) -> None:
        self.vm = vm
        self.home = f"/home/{USER}/.local/share/freecloud"

    def sh(self, script: str) -> str:
        return self.vm.sh(script, user=USER)

    def inside(self, app: str, script: str) -> str:
        return self.sh(f"freecloud apps exec -n {app} -- sh -c {shlex.quote(script)}")

    def page(self, app: str) -> str:
        return self.vm.wait(f"curl -sf http://127.0.0.1:6781/apps/{app}/")

    def install(self) -> None:
        self.vm.sh(f"""
            find /usr/lib/uml/modules/$(uname -r) -name overlay.ko -o -name tun.ko | xargs -n1 busybox insmod
            chmod 666 /dev/net/tun; echo {USER}:100000:65536 | tee /etc/subuid >/etc/subgid
            mount -t tmpfs none /usr/local/bin; cp /scratch/given/restic /usr/local/bin
            cp -r /scratch/given /home/{USER}; chown -R {USER} /home/{USER}/given; loginctl enable-linger {USER}
        """)
        self.sh("echo secret >pass; freecloud service install --passphrase-file pass")

    def check_image(self) -> None:
        self.sh("printf opensesame | freecloud secrets set KEY")
        self.sh("freecloud deploy given/web --image-archive given/web.tar")
        run = self.page("web")
        facts = 'echo $(cat /sys/fs/cgroup/memory.max /proc/self/uid_map "$SECRETS_DIR/KEY") $KEY'
        assert self.inside("web", facts) == f"{96 << 20} 0 1000 1 1 100000 65535 opensesame opensesame"
        assert self.inside("web", "nc 10.0.2.2 6781 </dev/null 2>/dev/null || echo refused") == "refused"
        pid = self.sh("systemctl --user show --value -p MainPID freecloud")
        self.sh(f"kill -KILL {pid}")
        self.vm.wait(f"! test -d /proc/{pid}")
        assert self.page("web") == run

    def check_copies_and_datagrams(self) -> None:
        self.sh("freecloud apps cp pass web:/data/own && freecloud apps cp web:/data/own/pass back && cmp pass back")
        assert self.inside("web", "stat -c %U /data/own/pass") == "app"
        self.inside("web", "timeout 2 busybox nslookup a.test 10.0.2.2:5399; true")
        self.vm.wait(f"grep -r 'dropped a datagram to port 5399 of the node' {self.home}/logs")

    def check_volume(self) -> None:
        self.inside("web", "su app -c 'echo first > /data/own/row'")
        self.sh("freecloud volumes snapshot web")
        self.inside("web", "su app -c 'echo second > /data/own/row'")
        number = json.loads(self.sh("freecloud volumes snapshots web --json"))["snapshots"][0]["number"]
        self.sh(f"freecloud volumes restore -y web {number}")
        self.page("web")
        assert self.inside("web", "echo $(stat -c %U /data/own/row) $(cat /data/own/row)") == "app first"
        assert self.vm.sh(f"grep -r 'stopped gracefully' {self.home}/logs")

    def check_build_and_services(self) -> None:
        self.sh("freecloud deploy given/built")
        assert self.page("built") == "built"
        seen = self.inside("built", f"echo $(stat -c %u /www) $(wget -qO- http://web:{images.PORT}/)")
        assert seen == f"77 {self.page('web')}"

    def check_removal(self) -> None:
        """The daemon's user cannot read or delete what the container's user wrote, except in the user namespace."""
        run = self.page("web")
        fill = "su app -c 'for name in a b c; do head -c 8000000 /dev/zero > /closed/$name.log; done'"
        self.vm.run(f"freecloud apps exec -n web -- sh -c {shlex.quote(fill)}", user=USER)  # the limit may end it
        self.vm.wait(f"curl -sf http://127.0.0.1:6781/apps/web/ | grep -v {run}")
        assert self.inside("web", "ls /closed") == "file"
        self.sh("freecloud apps remove -y built; freecloud apps remove -y web")
        self.vm.wait(f"! ls -d {self.home}/apps/web-* && ! pgrep slirp4netns")
        self.sh("freecloud volumes rm -y web")
        self.vm.wait(f"! ls -d {self.home}/apps/.*.web-*")
        assert "closed/file" in self.sh("freecloud volumes export web --set-aside -o web.tar && tar tf web.tar")
        self.sh("freecloud volumes rm -y web --set-aside")
        self.vm.wait(f'test -z "$(find {self.home}/apps {self.home}/volumes -uid +99999)"')
