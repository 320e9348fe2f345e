"""The interpreters that apps can run on this node, including a Node.js that is installed outside /usr."""

from __future__ import annotations

import os
import shutil
import stat
from contextlib import suppress
from functools import lru_cache
from pathlib import Path

from mesh.dataclass import dataclass
from scheduler.planning.interpreters import INTERPRETERS
from scheduler.runtimes.sandbox import SYSTEM_FOLDERS, SandboxLevel

SYSTEM_PATH = ("/usr/local/bin", "/usr/bin", "/bin", "/usr/local/sbin", "/usr/sbin", "/sbin")
NODE_TOOLS = ("npm", "npx", "corepack", "yarn", "pnpm")
ASK_S_MAX = 10.0


@dataclass(frozen=True, slots=True)
class NodeInstallation:
    """A Node.js installation outside the sandbox's default PATH, with the paths that apps need in order to run it."""

    programs: tuple[tuple[str, Path], ...] = ()  # by name
    readable: tuple[Path, ...] = ()

    def link(self, folder: Path) -> None:
        """Put links to the programs into a directory that is on an app's PATH."""
        wanted = dict(self.programs)
        for name in ("node", *NODE_TOOLS):
            link = folder / name
            if (link.readlink() if link.is_symlink() else None) != wanted.get(name):
                link.unlink(missing_ok=True)
                if name in wanted:
                    link.symlink_to(wanted[name])

    def prefix_with_headers(self) -> Path | None:
        """Return the prefix of this Node.js, or else of the system's, if apps can read its headers."""
        node = dict(self.programs).get("node") or shutil.which("node", path=":".join(SYSTEM_PATH))
        if node is None:
            return None
        prefix = Path(node).resolve().parent.parent
        headers = prefix / "include" / "node"
        is_visible = headers in self.readable or is_system_path(headers)
        return prefix if is_visible and (headers / "common.gypi").exists() else None


def is_system_path(path: Path) -> bool:
    """Check whether every sandbox shows this path."""
    return any(path.is_relative_to(folder) for folder in ("/usr", *SYSTEM_FOLDERS))


def can_share(path: Path, rung: SandboxLevel, home: Path) -> bool:
    """Check that an app could read this resolved path, and that sharing it exposes no private directory."""
    if not os.access(path, os.R_OK):
        return False
    private = (home.resolve(), (home / "apps").resolve().parent)  # the second differs on a data disk
    if any(map(path.is_relative_to, private)) or any(
        own.is_relative_to(path) for own in (*private, user_home().resolve())
    ):
        return False
    if rung is SandboxLevel.UID and not _others_can_reach(path):
        return False
    has_own_user = rung is SandboxLevel.UID or (rung is SandboxLevel.BUBBLEWRAP and os.getuid() == 0)
    return not has_own_user or bool(path.stat().st_mode & stat.S_IROTH)


def user_home() -> Path:
    """Return the home directory of the daemon's user, who may have none in a container."""
    try:
        return Path.home()
    except RuntimeError:
        return Path("/nonexistent")


def has_system_program(name: str, rung: SandboxLevel) -> bool:
    """Check that a program is on the sandbox's default PATH, and is no link to a place that apps cannot see."""
    for folder in SYSTEM_PATH:
        path = Path(folder, name)
        if os.access(path, os.X_OK) and (rung is SandboxLevel.NONE or is_system_path(path.resolve())):
            return True
    return False


def find_node(rung: SandboxLevel, home: Path) -> NodeInstallation:
    """Find the Node.js on the daemon's PATH, if it is not the system's own and apps can use it. Blocks."""
    found = shutil.which("node")
    node = _real_node(found, Path(found).resolve()) if found else None
    if node is None or (str(node.parent) in SYSTEM_PATH or not can_share(node, rung, home)):
        return NodeInstallation()
    # Not the whole prefix: that may be ~/.local, or the home directory itself.
    beside = [node.parent.parent / "lib", node.parent.parent / "include" / "node"]
    readable = [node, *(path for path in beside if can_share(path, rung, home))]
    programs = [("node", node)]
    for name in NODE_TOOLS:
        tool = (node.parent / name).resolve()
        if tool.exists() and any(tool.is_relative_to(path) for path in readable):
            programs.append((name, tool))
    return NodeInstallation(tuple(programs), tuple(readable))


def visible_programs(rung: SandboxLevel, home: Path) -> tuple[str, ...]:
    """List the well-known interpreters that apps can run here. Every sandbox has Python. Blocks."""
    names = {name for name in INTERPRETERS if has_system_program(name, rung)}
    return tuple(sorted({"python", *names, *(name for name, _ in find_node(rung, home).programs)}))


def path_fingerprint() -> tuple[int, ...]:
    """Return a value that changes when a program is added to a system directory or removed from one."""
    times = []
    for folder in SYSTEM_PATH:
        with suppress(OSError):
            times.append(Path(folder).stat().st_mtime_ns)
    return tuple(times)


def _others_can_reach(path: Path) -> bool:
    return all(parent.stat().st_mode & stat.S_IXOTH for parent in path.parents)


@lru_cache(maxsize=4)
def _real_node(found: str, resolved: Path) -> Path | None:
    """Return the binary behind `node`, which version managers such as mise, asdf and Volta replace with a launcher."""
    import subprocess

    try:
        with resolved.open("rb") as file:
            if resolved.name in ("node", "nodejs") and file.read(2) != b"#!":
                return resolved
        done = subprocess.run(
            [found, "-p", "process.execPath"],
            stdin=subprocess.DEVNULL,
            capture_output=True,
            timeout=ASK_S_MAX,
            check=True,
            cwd="/",
        )
        return Path(os.fsdecode(done.stdout.strip())).resolve(strict=True) if done.stdout.strip() else None
    except OSError, subprocess.SubprocessError:
        return None  # a launcher without a selected version
