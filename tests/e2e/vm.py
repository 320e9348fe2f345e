"""A virtual machine with systemd and cgroups v2, in User-Mode Linux.

Its root is a small disk image with the host's /usr, this checkout and its virtual environment mounted read-only. The
kernel runs under bubblewrap, without a network, and can write only to the scratch directory. A service in the machine
runs the scripts that appear there.
"""

from __future__ import annotations

import os
import shlex
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import pytest
import trio

from tests.tools.docs import PACKAGES, ROOT

PROGRAMS = ("linux.uml", "bwrap", "mke2fs", "systemctl", "dbus-daemon", "curl")
COMMAND_S = 600.0
USER = "ordinary"

FROM_HOST = ("alternatives", "ld.so.cache", "os-release", "pam.d", "security", "login.defs", "dbus-1")
ETC = {
    "passwd": f"root:x:0:0::/root:/bin/sh\n{USER}:x:1000:1000::/home/{USER}:/bin/sh\nmessagebus:x:100:100::/:\n",
    "shadow": f"root:*:20000::::::\n{USER}:*:20000::::::\n",
    "group": f"root:x:0:\n{USER}:x:1000:\nmessagebus:x:100:\n",
    "hostname": "vm\n",
    "hosts": "127.0.0.1 localhost vm\n",
    "machine-id": "0123456789abcdef0123456789abcdef\n",
    "systemd/system/agent.service": "[Unit]\nAfter=dbus.socket\n[Service]\nExecStart=/bin/sh /scratch/agent\n",
}
MASKED = (
    "getty.target",
    "timers.target",
    "systemd-update-utmp-runlevel.service",
    "systemd-remount-fs.service",
    "polkit.service",
)

AGENT = """\
cd /scratch
while :; do
    [ -e next ] || { sleep $pause; continue; }
    mv next /run/script
    (cd /; sh -e /run/script) >/run/out 2>/run/err </dev/null
    echo $? >status.new; cp /run/out /run/err .; mv status.new status
done
"""

INIT = """\
#!/bin/sh -e
export PATH=/usr/sbin:/usr/bin
mount -t ext4 /dev/ubda /new
for path in {shared}; do mkdir -p "/new$path"; mount --bind "$path" "/new$path"; done
mount -t hostfs -o /scratch none /new/scratch
cd /new
pivot_root . mnt
exec chroot . sh -c 'mount -t proc proc /proc; umount -l /mnt; exec /usr/lib/systemd/systemd'
"""


@dataclass(frozen=True)
class Result:
    status: int
    out: str
    err: str


class Guest:
    """A virtual machine whose agent runs the scripts in the scratch directory. A subclass boots it."""

    def __init__(self, scratch: Path, poll_s: float = 0.2) -> None:
        self._scratch = scratch
        self._kernel: subprocess.Popen[bytes] | None = None
        (scratch / "agent").write_text(f"pause={poll_s}\n{AGENT}")

    def power_off(self) -> None:
        assert self._kernel is not None
        self.sh("systemd-run --quiet --on-active=1 --timer-property=AccuracySec=1ms systemctl poweroff")
        self._kernel.wait(COMMAND_S)

    def kill(self) -> None:
        if self._kernel is not None:
            self._kernel.kill()
            self._kernel.wait()

    def run(self, script: str, *, user: str = "") -> Result:
        """Run a script with `sh -e`: as root in the agent's service, or in a new login session of `user`."""
        assert self._kernel is not None
        script = f"export PATH=/opt:/usr/sbin:/usr/bin LANG=C.UTF-8; set -e\n{script}"
        script = f"runuser -l {user} -c {shlex.quote(script)}" if user else f"export HOME=/root\n{script}"
        status = self._scratch / "status"
        status.unlink(missing_ok=True)
        (self._scratch / "next.new").write_text(script)
        (self._scratch / "next.new").rename(self._scratch / "next")
        deadline = time.monotonic() + COMMAND_S
        while not status.exists():
            is_waiting = self._kernel.poll() is None and time.monotonic() < deadline
            assert is_waiting, f"{script}\n{(self._scratch / 'console').read_text(errors='replace')[-3000:]}"
            time.sleep(0.05)
        out, err = ((self._scratch / name).read_text(errors="replace") for name in ("out", "err"))
        return Result(int(status.read_text()), out.strip(), err.strip())

    def sh(self, script: str, *, user: str = "") -> str:
        """Run a script that must succeed, and return its output."""
        done = self.run(script, user=user)
        assert done.status == 0, f"{script}\n{done.out}\n{done.err}\n{self.run('journalctl -n 40 --no-pager').out}"
        return done.out

    def wait(self, condition: str, *, user: str = "") -> str:
        """Repeat a command until it succeeds, and return its output."""
        loop = f"until {condition}; do sleep 1; done"
        return self.sh(f"timeout {COMMAND_S / 2:.0f} sh -c {shlex.quote(loop)}", user=user)


class Machine(Guest):
    """One machine, whose disk lasts across boots."""

    def __init__(self, scratch: Path) -> None:
        super().__init__(scratch)
        wanted = {Path("/usr"), ROOT, Path(sys.prefix), Path(sys.base_prefix), Path(trio.__file__).resolve().parents[1]}
        self._shared = sorted(str(path) for path in wanted if not wanted & set(path.parents))
        # The machine cannot cache bytecode, and compiles slowly.
        subprocess.run([sys.executable, "-P", "-m", "compileall", "-q", *PACKAGES], cwd=ROOT, check=True)
        self._make_disk()
        (scratch / "init").write_text(INIT.format(shared=shlex.join(self._shared)))
        (scratch / "init").chmod(0o755)

    def _make_disk(self) -> None:
        tree = self._scratch / "tree"
        for name in ("etc/systemd/system/multi-user.target.wants", "var/log/journal", "var/tmp", f"home/{USER}"):
            (tree / name).mkdir(parents=True)
        for name in ("dev", "proc", "sys", "run", "mnt", "scratch", "root", "tmp", "opt"):
            (tree / name).mkdir()
        for name in ("bin", "sbin", "lib", "lib64"):
            (tree / name).symlink_to(f"usr/{name}")
        subprocess.run(["cp", "-a", *(f"/etc/{name}" for name in FROM_HOST), tree / "etc"], check=True)
        for name, text in ETC.items():
            (tree / "etc" / name).write_text(text)
        units = tree / "etc/systemd/system"
        (units / "multi-user.target.wants/agent.service").symlink_to("../agent.service")
        for name in MASKED:
            (units / name).symlink_to("/dev/null")
        (tree / "etc/systemd/system-generators").mkdir()
        for generator in Path("/usr/lib/systemd/system-generators").glob("*"):  # they slow down each reload
            (tree / "etc/systemd/system-generators" / generator.name).symlink_to("/dev/null")
        (tree / "opt/freecloud").symlink_to(Path(sys.executable).with_name("freecloud"))
        python = Path(sys.executable).resolve()
        for home in (tree / "root", tree / "home" / USER):  # where an SSH session finds it
            (home / ".local/bin").mkdir(parents=True)
            (home / ".local/bin" / python.name).symlink_to(python)
        subprocess.run(["chown", "-hR", "1000:1000", tree / "home" / USER], check=True)
        (tree / "root").chmod(0o700)
        subprocess.run(["mke2fs", "-q", "-t", "ext4", "-d", tree, self._scratch / "disk", "4G"], check=True)
        shutil.rmtree(tree)

    def boot(self, *kernel_options: str) -> None:
        sandbox = ["bwrap", "--unshare-net", "--unshare-pid", "--die-with-parent", "--dev", "/dev", "--proc", "/proc"]
        sandbox += ["--tmpfs", "/memory", "--dir", "/new", "--bind", str(self._scratch), "/scratch", "--chdir", "/"]
        for path in self._shared:
            sandbox += ["--ro-bind", path, path]
        for name in ("bin", "sbin", "lib", "lib64"):
            sandbox += ["--symlink", f"usr/{name}", f"/{name}"]
        options = ["mem=1536M", "ubd0=/scratch/disk", "root=/dev/root", "rootfstype=hostfs", "ro", "init=/scratch/init"]
        options += ["con=null", "con0=null,fd:1", "uml_dir=/memory", "systemd.unit=multi-user.target", *kernel_options]
        cpus = sorted(os.sched_getaffinity(0))
        one_cpu = ["taskset", "-c", str(cpus[os.getpid() % len(cpus)])]  # each system call switches host processes
        with (self._scratch / "console").open("ab") as console:
            self._kernel = subprocess.Popen(
                [*one_cpu, *sandbox, "linux.uml", *options],
                stdin=subprocess.DEVNULL,
                stdout=console,
                stderr=console,
                env={"PATH": "/usr/bin", "TMPDIR": "/memory", "HOME": "/memory"},
                start_new_session=True,
            )
        self.sh("test -e /sys/fs/cgroup/cgroup.controllers; chmod 1777 /tmp /var/tmp")


@contextmanager
def machine(scratch: Path) -> Iterator[Machine]:
    """Boot a machine, or skip the test if this host cannot."""
    if missing := [name for name in PROGRAMS if shutil.which(name) is None]:
        pytest.skip(f"not installed: {', '.join(missing)} (tests/system-packages.sh nightly)")
    if os.getuid() != 0:
        pytest.skip("building the machine's disk needs root")
    made = Machine(scratch)
    try:
        made.boot()
        yield made
    finally:
        made.kill()
        (scratch / "disk").unlink()
