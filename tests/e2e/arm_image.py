"""Builds and caches the disk of a Debian 13 machine on arm64, without running any arm64 code.

The packages are only extracted, so the few files that their scripts would make are written here. The dependencies
are arm64 wheels, unpacked into the ordinary user's virtual environment. Bytecode is the same on all architectures, so
the tests' Python compiles it for conda-forge's. `python -m tests.e2e.arm_image` builds the image and prints its folder.
"""

from __future__ import annotations

import fcntl
import hashlib
import lzma
import os
import shutil
import subprocess
import sys
from pathlib import Path

from tests.e2e import vm
from tests.e2e.conda_python import PREFIX, VERSION, add_python
from tests.tools.docs import ROOT

CACHE = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "freecloud-tests" / "arm64"
PROGRAMS = ("mmdebstrap", "depmod", "cpio", "mke2fs", "micromamba")
BUILD_S_MAX = 3600
GLIBC_MINOR = 41
VENV = f"home/{vm.USER}/venv"
SITE_PACKAGES = f"{VENV}/lib/python{VERSION}/site-packages"

SYSTEM = (
    "base-files bash dash coreutils util-linux mount sed grep findutils tar gzip libc-bin login passwd libpam-modules "
    "systemd libpam-systemd dbus dbus-user-session kmod iproute2 procps curl busybox-static netbase tzdata libstdc++6 "
    "ca-certificates bubblewrap buildah skopeo runc slirp4netns uidmap catatonit"
)
MODULES = ("virtio_mmio", "virtio_blk", "crc32c_generic", "ext4", "virtio_net", "9pnet_virtio", "9p", "tun", "overlay")

INIT = """\
#!/busybox sh
set -e
/busybox mkdir -p /dev /new
/busybox mount -t devtmpfs none /dev
for module in /modules/*; do /busybox insmod $module; done
until [ -b /dev/vda ]; do /busybox sleep 1; done
/busybox mount -t ext4 /dev/vda /new
/busybox mount -t 9p -o trans=virtio,msize=512000 scratch /new/scratch
exec /busybox switch_root /new /usr/lib/systemd/systemd
"""

ETC = vm.ETC | {
    "subuid": f"{vm.USER}:100000:65536\n",
    "subgid": f"{vm.USER}:100000:65536\n",
    "resolv.conf": "",
    "nsswitch.conf": "passwd: files\ngroup: files\nshadow: files\nhosts: files\n",
    "tmpfiles.d/tun.conf": "z /dev/net/tun 0666\n",  # udev's rule
    "pam.d/common-auth": "auth required pam_unix.so\n",
    "pam.d/common-account": "account required pam_unix.so\n",
    "pam.d/common-password": "password required pam_unix.so\n",
    "pam.d/common-session": "session required pam_unix.so\nsession optional pam_systemd.so\n",
    "pam.d/common-session-noninteractive": "session required pam_unix.so\n",
}


def image() -> Path:
    """Return a folder with `kernel`, `initrd`, `disk` and `busybox`. Build it if its inputs have changed."""
    inputs = Path(__file__).read_bytes() + repr(ETC).encode() + (ROOT / "requirements.txt").read_bytes()
    folder = CACHE / f"image-{hashlib.sha256(inputs).hexdigest()[:12]}"
    CACHE.mkdir(parents=True, exist_ok=True)
    with (CACHE / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not folder.exists():
            for old in CACHE.glob("image-*"):
                shutil.rmtree(old)
            _build(CACHE / "image-new")
            (CACHE / "image-new").rename(folder)
    return folder


def compile_bytecode(*folders: Path) -> None:
    """Compile for the guest's Python. It will use the files without comparing them with their sources."""
    words = ("-m", "compileall", "-q", "--invalidation-mode", "unchecked-hash", *folders)
    _output(sys.executable, "-P", "-W", "ignore", *words)


def _build(folder: Path) -> None:
    tree = folder / "tree"
    folder.mkdir()
    _output("cp", "-a", _extracted("system", "arm64", SYSTEM), tree)
    _add_kernel(tree, folder)
    _configure(tree)
    add_python(tree, "linux-aarch64")
    _make_environment(tree)
    compile_bytecode(tree / PREFIX / f"lib/python{VERSION}", tree / SITE_PACKAGES)
    _output("chown", "-hR", "1000:1000", tree / "home" / vm.USER)
    shutil.copy(tree / "usr/bin/busybox", folder)
    _output("mke2fs", "-q", "-t", "ext4", "-d", tree, folder / "disk", "16G")
    shutil.rmtree(tree)


def _extracted(name: str, architecture: str, packages: str) -> Path:
    """Extract Debian 13's packages with their dependencies, from this machine's mirror of Debian."""
    folder = CACHE / f"{name}-{hashlib.sha256(packages.encode()).hexdigest()[:12]}"
    if not folder.exists():
        mirrors = _output(
            "apt-get", "indextargets", "--format", "$(REPO_URI)", "Origin: Debian", "Label: Debian"
        ).split()
        assert mirrors, "apt knows no mirror of Debian; run `apt-get update`"
        apt = [line for line in _output("apt-config", "dump").splitlines() if line.startswith("Acquire::")]
        options = [f"--aptopt={line}" for line in apt if "::Proxy " in line or "::Check-" in line]
        options += [f"--architectures={architecture}", f"--include={packages}", '--aptopt=Acquire::Retries "3"']
        options += ["--keyring=/usr/share/keyrings/debian-archive-keyring.gpg"]
        new = folder.with_suffix(".new")
        shutil.rmtree(new, ignore_errors=True)
        _output("mmdebstrap", "--variant=extract", *options, "trixie", new, f"deb {mirrors[0]} trixie main")
        new.rename(folder)
    return folder


def _add_kernel(tree: Path, folder: Path) -> None:
    """Copy the kernel out of the tree, and make an initial file system with the modules that QEMU's devices need."""
    packages = _extracted("kernel", "arm64", "linux-image-arm64")
    [kernel] = packages.glob("boot/vmlinuz-*")
    release = kernel.name.removeprefix("vmlinuz-")
    shutil.copy(kernel, folder / "kernel")
    _output("cp", "-a", packages / "usr/lib/modules", tree / "usr/lib")
    _output("depmod", "-b", tree, release)
    initial = folder / "initial"
    (initial / "modules").mkdir(parents=True)
    shown = _output("modprobe", "-d", tree, "-S", release, "--show-depends", "-a", *MODULES)
    paths = dict.fromkeys(line.split()[1] for line in shown.splitlines() if line.startswith("insmod "))
    for number, path in enumerate(paths):
        (initial / f"modules/{number:02}.ko").write_bytes(lzma.decompress(Path(path).read_bytes()))
    shutil.copy(tree / "usr/bin/busybox", initial)
    (initial / "init").write_text(INIT)
    (initial / "init").chmod(0o755)
    _output("sh", "-c", 'cd "$0" && find . | cpio --quiet -o -H newc >../initrd', initial)
    shutil.rmtree(initial)


def _configure(tree: Path) -> None:
    for name, text in ETC.items():
        (tree / "etc" / name).parent.mkdir(parents=True, exist_ok=True)
        (tree / "etc" / name).write_text(text)
    for name in ("scratch", "opt", "usr/local/bin", "etc/systemd/system/multi-user.target.wants"):
        (tree / name).mkdir(parents=True, exist_ok=True)
    authorities = sorted(tree.glob("usr/share/ca-certificates/*/*.crt"))
    (tree / "etc/ssl/certs/ca-certificates.crt").write_bytes(b"\n".join(path.read_bytes() for path in authorities))
    units = tree / "etc/systemd/system"
    (units / "multi-user.target.wants/agent.service").symlink_to("../agent.service")
    for name in (*vm.MASKED, "systemd-firstboot.service", "systemd-sysusers.service", "ldconfig.service"):
        (units / name).symlink_to("/dev/null")
    (tree / "opt/freecloud").symlink_to(f"/{VENV}/bin/freecloud")


def _make_environment(tree: Path) -> None:
    """Make what `python3 -m venv` makes, with pip and the pinned dependencies."""
    (tree / VENV / "bin").mkdir(parents=True)
    (tree / VENV / "bin/python").symlink_to(f"/{PREFIX}/bin/python{VERSION}")
    (tree / VENV / "pyvenv.cfg").write_text(f"home = /{PREFIX}/bin\ninclude-system-site-packages = false\n")
    platforms = [f"manylinux_2_{minor}_aarch64" for minor in range(GLIBC_MINOR, 16, -1)] + ["manylinux2014_aarch64"]
    options = [f"--platform={name}" for name in platforms] + ["--only-binary=:all:"]
    install = (sys.executable, "-m", "pip", "install", "-q", "--no-deps", "--no-compile", "-t", tree / SITE_PACKAGES)
    _output(*install, *options, "-r", ROOT / "requirements.txt")
    _output(*install, "pip")


def _output(*words: str | Path) -> str:
    done = subprocess.run(words, capture_output=True, text=True, timeout=BUILD_S_MAX)
    assert done.returncode == 0, f"{words}\n{(done.stdout + done.stderr)[-4000:]}"
    return done.stdout


if __name__ == "__main__":
    print(image())
