"""Installs freecloud on the SSH target, in a new virtual environment that then replaces the one in use."""

from __future__ import annotations

import csv
import fcntl
import os
import re
import shlex
import shutil
import sys
import time
import venv
import zipfile
from collections.abc import Sequence
from contextlib import suppress
from importlib import metadata
from importlib.util import cache_from_source
from pathlib import Path, PurePosixPath
from typing import IO

from cli.ssh.remote.processes import Failure, cause, run

MIB = 1 << 20
LOCK_S = 120.0
PIP_S = 3600.0
"""pip may have to compile a dependency on a small machine."""

SELF_TEST = "import cli.main, daemon.startup.node, aiortc, apsw, blake3, lmdb, nacl.bindings, re2, yaml, zstandard"

LAUNCHER = """#!/bin/sh
# Written by `freecloud nodes add --ssh`.
{default_home}exec {python} -P -m cli.main "$@"
"""
DEFAULT_HOME = '[ -n "${{FREECLOUD_HOME-}}" ] || [ "$(id -u)" != {uid} ] || export FREECLOUD_HOME={home}\n'


class Installation:
    """Installs or upgrades freecloud's code on the SSH target: in /opt for root, and otherwise in ~/.local."""

    def __init__(self) -> None:
        is_root = os.geteuid() == 0
        self.folder = Path("/opt/freecloud") if is_root else Path.home() / ".local/lib/freecloud"
        self.link = (Path("/usr/local/bin") if is_root else Path.home() / ".local/bin") / "freecloud"
        self.current = self.folder / "venv"
        self.python = self.current / "bin" / "python"
        self.command = self.current / "bin" / "freecloud"
        self.releases = self.folder / "releases"  # the environments of `freecloud upgrade`
        self._staged = self.folder / "installing"
        self.staged_packages = self._staged / "lib" / _library_folder() / "site-packages"
        self._replaced = self.folder / "installing.old"
        self._wheels = self.folder / "installing.tmp"
        self._lock: IO[bytes] | None = None
        self._moves: list[tuple[Path, Path]] = []

    def lock(self) -> None:
        """Keep other runs out until this process ends. An interrupted run may still be finishing its last step."""
        self.folder.mkdir(parents=True, exist_ok=True)
        lock, until = (self.folder / "lock").open("ab"), time.monotonic() + LOCK_S
        while self._lock is None:
            try:
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
                self._lock = lock
            except BlockingIOError as error:
                if time.monotonic() > until:
                    raise Failure("another installation is still running", hint="try again later") from error
                time.sleep(0.2)

    def unlock(self) -> None:
        if self._lock is not None:
            self._lock.close()
            self._lock = None

    def fingerprint(self, environment: Path | None = None) -> str:
        """Return the fingerprint of the installed build, or "" if none is installed for this Python."""
        environment = environment or self.current
        try:
            build, _, python = (environment / "build").read_text().partition(" ")
        except FileNotFoundError:
            return ""
        return build if python == _python_identity() and (environment / "bin" / "python").exists() else ""

    def begin(self, size: int) -> None:
        """Create an empty environment. Debian's Python can do so without python3-venv, as long as pip is left out."""
        self.clean()
        if (free := shutil.disk_usage(self.folder).free) < size:
            why = f"{self.folder} has {free // MIB} MiB free and needs {size // MIB} MiB"
            raise Failure("the disk is too full", why=why, hint="free some space there", code="ssh.disk-full")
        self._wheels.mkdir()
        venv.create(self._staged, symlinks=True, with_pip=False)

    def add_wheel(self, stream: IO[bytes], size: int) -> None:
        """Read a wheel from the session and unpack it into the new environment."""
        path = self._wheels / "incoming.whl"
        with path.open("wb") as file:
            while size:
                if not (data := stream.read(min(size, MIB))):
                    raise EOFError
                size -= file.write(data)
        unpack(path, self.staged_packages)
        path.unlink()

    def reuse(self, search_path: Sequence[str], pins: Sequence[str]) -> list[str]:
        """Take these versions from another environment of this Python, and return the pins of those that it has."""
        target, found = self.staged_packages, []
        for distribution in metadata.distributions(path=list(search_path)):
            pin = f"{re.sub(r'[-_.]+', '-', distribution.name or '').lower()}=={distribution.version}"
            if pin not in pins or pin in found or "editable" in (distribution.read_text("direct_url.json") or ""):
                continue
            names = [row[0] for row in csv.reader((distribution.read_text("RECORD") or "").splitlines()) if row]
            inside = (name for name in names if not name.startswith(("../", "/")))
            files = {name: Path(str(distribution.locate_file(name))) for name in inside}
            if files and all(path.is_file() for name, path in files.items() if not name.endswith(".pyc")):
                for name, path in files.items():
                    if path.is_file() and not (target / name).exists():
                        _link_or_copy(path, target / name)
                found.append(pin)
        return found

    def complete_with_pip(self, requirements: Sequence[str], pins: Sequence[str]) -> str:
        """Let this machine's pip install what is still missing. Return why it could not, or ""."""
        constraints = self._wheels / "constraints.txt"
        constraints.write_text("\n".join(pins) + "\n")
        words = ["--python", str(self._staged / "bin" / "python"), "install", "--quiet", "--no-input", "--no-compile"]
        words += ["--disable-pip-version-check", "--no-cache-dir", "--retries=1", "--timeout=20", "--prefer-binary"]
        words += [f"--constraint={constraints}", *requirements]
        # /tmp can be a small RAM disk.
        done = run([sys.executable, "-P", "-m", "pip", *words], limit_s=PIP_S, extra={"TMPDIR": str(self._wheels)})
        if "No module named pip" in done.stderr:
            return "pip is not installed"
        return cause(done) if done.returncode else ""

    def verify(self, fingerprint: str, packages: Sequence[str], self_test: str = SELF_TEST) -> None:
        """Check that the new environment loads, and compile it so that the daemon need not."""
        python, folder = self._staged / "bin" / "python", self.staged_packages
        compiling = ["-P", "-m", "compileall", "-q", "-j0", *(str(folder / name) for name in packages)]
        for words in (compiling, ["-P", "-c", self_test]):
            if (done := run([python, *words])).returncode:
                raise Failure("the installed packages do not work", why=cause(done))
        (self._staged / "build").write_text(f"{fingerprint} {_python_identity()}")
        os.sync()

    def keep_as(self, name: str) -> Path:
        """Move the new environment to `releases`, in place of one that is incomplete or for another Python."""
        self.releases.mkdir(exist_ok=True)
        if (target := self.releases / name).exists():
            shutil.rmtree(target)
        return self._staged.rename(target)

    def activate(self, home: Path, default_home: Path) -> list[str]:
        """Replace the environment in use, if a new one was built, and return notices. No daemon may run from it."""
        notices = []
        if (self._staged / "build").exists():
            if (self.current / "build").is_file() and not self.current.is_symlink():
                self._move(self.current, self._replaced)
            elif os.path.lexists(self.current):
                kept = self.folder / time.strftime("venv.before-%Y%m%dT%H%M%SZ", time.gmtime())
                self._move(self.current, kept)
                notices.append(f"{self.current} was not made by this command, so it was moved to {kept}")
            self._move(self._staged, self.current)
        default = DEFAULT_HOME.format(uid=os.geteuid(), home=shlex.quote(str(home))) if home != default_home else ""
        temporary = self.command.with_name("freecloud.new")
        temporary.write_text(LAUNCHER.format(default_home=default, python=shlex.quote(str(self.python))))
        temporary.chmod(0o755)
        temporary.replace(self.command)
        return notices

    def deactivate(self) -> None:
        """Put back the environment that `activate` replaced, and remove a link that then leads nowhere."""
        while self._moves:
            source, target = self._moves.pop()
            target.rename(source)
        if self.link.is_symlink() and self.link.readlink() == self.command and not self.command.exists():
            self.link.unlink()

    def _move(self, source: Path, target: Path) -> None:
        source.rename(target)
        self._moves.append((source, target))

    def put_on_path(self) -> list[str]:
        """Link the command into the usual folder, and return notices if the user has to do more."""
        use = f"run freecloud there as {self.command}"
        try:
            if not os.path.lexists(self.link):
                self.link.parent.mkdir(parents=True, exist_ok=True)
                self.link.symlink_to(self.command)
        except OSError as error:
            return [f"cannot create {self.link}: {error.strerror}; {use}"]
        for other in (self.link, Path(shutil.which("freecloud") or self.link)):
            if other.resolve() != self.command.resolve():
                return [f"{other} is another installation and was not upgraded; uninstall it, or {use}"]
        if shutil.which("freecloud") is None:
            return [f"the command is {self.link}; add its folder to PATH there if a new login does not find it"]
        return []

    def clean(self) -> None:
        """Remove what an unfinished or a replaced installation left behind."""
        for folder in (self._staged, self._replaced, self._wheels) if self._lock else ():
            if folder.exists():
                shutil.rmtree(folder)


def unpack(wheel: Path, site_packages: Path) -> None:
    """Install a wheel's libraries. The dependencies' own scripts and headers are not needed."""
    with zipfile.ZipFile(wheel) as archive:
        for entry in archive.infolist():
            first, *rest = PurePosixPath(entry.filename).parts
            if first.endswith(".data"):
                if len(rest) < 2 or rest[0] not in ("purelib", "platlib") or entry.is_dir():
                    continue
                entry.filename = "/".join(rest[1:])
            path = Path(archive.extract(entry, site_packages))
            if entry.external_attr >> 16 & 0o100:
                path.chmod(0o755)


def reuse_bytecode(folder: Path, packages: Sequence[str], previous: Path) -> None:
    """Take the bytecode of unchanged modules from another installation, because a small machine compiles slowly."""
    for module in (path for package in packages for path in (folder / package).rglob("*.py")):
        old = previous / module.relative_to(folder)
        with suppress(OSError):  # it is new, or was never compiled
            if old.read_bytes() == module.read_bytes():
                compiled = Path(cache_from_source(str(module)))
                compiled.parent.mkdir(exist_ok=True)
                shutil.copyfile(cache_from_source(str(old)), compiled)
                os.utime(module, ns=(time.time_ns(), old.stat().st_mtime_ns))  # bytecode records its source's time


def _link_or_copy(source: Path, target: Path) -> None:
    target.parent.mkdir(parents=True, exist_ok=True)
    try:
        target.hardlink_to(source.resolve())
    except OSError:  # another file system, or another user's file
        shutil.copy2(source, target)


def _library_folder() -> str:
    return f"python3.{sys.version_info.minor}{'t' if 't' in sys.abiflags else ''}"


def _python_identity() -> str:
    return f"{_library_folder()} {os.path.realpath(sys.executable)}"
