"""Records the conditions of a measurement: commit, machine, date and background load."""

from __future__ import annotations

import compileall
import datetime
import os
import platform
import subprocess
import sysconfig
import time
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
PRESSURE = Path("/proc/pressure/cpu")
PACKAGES = ("cli", "consensus", "daemon", "gossip", "mesh", "query", "scheduler", "storage")

CODE = (".", ":!docs", ":!tests", ":!bench/figures", ":(exclude,glob)*.md")
"""Git's pathspec for the measured code: everything but the docs, the tests and the writer of the figures' page."""

QUIET_WINDOW_S = 2.0
BUSY = 0.10
"""The share of time in which something was ready to run and had no processor, with nothing of ours running yet.
Above it, a figure is an upper bound and no more."""

STOLEN_MAX = 0.03
"""The share of a virtual machine's time that its host may give to others before that counts as busy, too."""


@dataclass(frozen=True, slots=True)
class Machine:
    """The machine, the code and the day."""

    commit: str  # ends with + if the measured code has uncommitted changes
    cpu: str
    cores: int
    memory_mib: int
    kernel: str
    python: str
    date: str

    def text(self) -> str:
        return (
            f"commit {self.commit}, {self.cores} × {self.cpu}, {self.memory_mib / 1024:.0f} GiB, "
            f"Linux {self.kernel}, Python {self.python}, {self.date}"
        )


def this_machine() -> Machine:
    """Look at the machine and the checkout."""
    processor = next(
        (line.partition(":")[2].strip() for line in _lines("/proc/cpuinfo") if line.startswith("model name")),
        platform.machine(),
    )
    memory = next((line.split()[1] for line in _lines("/proc/meminfo") if line.startswith("MemTotal")), "0")
    return Machine(
        commit=_commit(),
        cpu=processor,
        cores=os.cpu_count() or 1,
        memory_mib=int(memory) // 1024,
        kernel=platform.release(),
        python=f"{platform.python_version()} ({_this_build()})",
        date=datetime.datetime.now(datetime.UTC).strftime("%Y-%m-%d %H:%M UTC"),
    )


def build_of(configured: str, *, has_library: bool) -> str:
    """Whether an interpreter was built with profile-guided optimization: that speeds us up, and no peer in C or Go.

    Args:
        configured: The options that it says it was built with.
        has_library: It runs from libpython. Debian builds its program apart, and records the library's options only.
    """
    if "--enable-optimizations" in configured:
        return "PGO build"
    if "--enable-shared" in configured and not has_library:
        return "a distribution's static build, PGO not recorded"
    return "no PGO"


def _this_build() -> str:
    has_library = any("/libpython" in line for line in _lines("/proc/self/maps"))
    return build_of(sysconfig.get_config_var("CONFIG_ARGS") or "", has_library=has_library)


def stalled_us(text: str) -> int:
    """The running total of /proc/pressure/cpu: microseconds in which some task waited for a processor.

    Raises:
        ValueError: It is not such a file.
    """
    for line in text.splitlines():
        if line.startswith("some "):
            for word in line.split():
                if word.startswith("total="):
                    return int(word.removeprefix("total="))
    raise ValueError("no total in the pressure file")


def cpu_ticks(file: Path = Path("/proc/stat")) -> tuple[int, int]:
    """Since the boot: those in which the host ran somebody else, and all; zeros where the kernel won't say."""
    try:
        ticks = [int(word) for word in file.read_text().split()[1:9]]
    except OSError, ValueError:
        return 0, 0
    return ticks[-1], sum(ticks)


class Pressure:
    """The share of time since `start` in which some task waited for a processor; None where the kernel won't say."""

    def __init__(self, file: Path = PRESSURE) -> None:
        self._file = file
        self.start()

    def start(self) -> None:
        """Begin a new stretch."""
        self._began = time.monotonic()
        self._total = self._read()

    def share(self) -> float | None:
        """What it was over the stretch so far."""
        total, elapsed_s = self._read(), time.monotonic() - self._began
        if total is None or self._total is None or elapsed_s <= 0:
            return None
        return min(1.0, (total - self._total) / 1e6 / elapsed_s)

    def _read(self) -> int | None:
        try:
            return stalled_us(self._file.read_text())
        except OSError, ValueError:
            return None


def others_pressure() -> float | None:
    """The pressure of a moment in which nothing of ours runs: what others do to this machine."""
    pressure = Pressure()
    time.sleep(QUIET_WINDOW_S)
    return pressure.share()


def compile_program() -> None:
    """Have the bytecode of this checkout, as a package has that was installed.

    Where Python is told to write none, each start would compile everything anew: twice the time of all it does.
    """
    for package in PACKAGES:
        compileall.compile_dir(ROOT / package, quiet=1)


def _commit() -> str:
    try:
        commit = _git("rev-parse", "--short=10", "HEAD")
        return commit + ("+" if _git("status", "--porcelain", "--untracked-files=no", "--", *CODE) else "")
    except OSError, subprocess.CalledProcessError:
        return "unknown"


def _git(*words: str) -> str:
    return subprocess.run(["git", *words], cwd=ROOT, capture_output=True, text=True, check=True).stdout.strip()


def _lines(path: str) -> list[str]:
    try:
        return Path(path).read_text().splitlines()
    except OSError:
        return []
