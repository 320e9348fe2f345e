"""Install the static file server in a replica's directory and return the command that runs it."""

from __future__ import annotations

import os
import secrets
import shlex
from pathlib import Path

from mesh import secret_files
from mesh.errors import FailedError
from scheduler.runtimes.command import FRONT_PROGRAM

MODULES = ("file_cache", "media_types", "protocol", "relay", "responses", "server", "site")
DIRECTORIES_LISTED_MAX = 10


def prepare_static_server(
    replica_folder: Path, work: Path, python: Path, *, root: str, spa: bool
) -> tuple[tuple[str, ...], tuple[Path, ...]]:
    """Return the server's command and the paths that the sandbox must make readable for it. Blocks; safe to repeat.

    The server is copied because the app's user may have no access to the directory where freecloud is installed.

    Args:
        replica_folder: The replica's own directory, which receives the copy.
        work: The replica's working directory, with the output of the build in it.
        python: The sandbox's interpreter.
        root: The directory to serve, relative to `work`.
        spa: Whether requests for unknown pages get index.html.

    Raises:
        FailedError: `root` is not a directory inside `work`.
    """
    _check_root(work, root)
    target = _copy_program(replica_folder / "static-server", "server", MODULES)
    return (str(python), "-I", "-S", "-B", str(target), "spa" if spa else "files", root), (target,)


def install_front_program(programs: Path, python: Path) -> None:
    """Put `two_servers` into a replica's directory of programs, which is on its PATH. Blocks; safe to repeat."""
    target = _copy_program(programs / f".{FRONT_PROGRAM}", "two_servers", (*MODULES, "addresses", "two_servers"))
    command = shlex.join((str(python), "-I", "-S", "-B", str(target)))
    _write(programs / FRONT_PROGRAM, f'#!/bin/sh\nexec {command} "$@"\n'.encode(), 0o755)


def _copy_program(target: Path, main: str, modules: tuple[str, ...]) -> Path:
    package = target / "scheduler" / "static"
    for folder in (target, target / "mesh", package.parent, package):
        folder.mkdir(exist_ok=True)
        folder.chmod(0o755)
    _write(target / "__main__.py", f"from scheduler.static.{main} import main\n\nmain()\n".encode())
    _write(target / "mesh" / "secret_files.py", Path(secret_files.__file__).read_bytes())
    for name in modules:
        _write(package / f"{name}.py", Path(__file__).with_name(f"{name}.py").read_bytes())
    return target


def _check_root(work: Path, root: str) -> None:
    real = Path(os.path.realpath(work / root))
    if not real.is_relative_to(os.path.realpath(work)):
        raise FailedError(f"root {root!r} is outside the app's source", hint="check `root` in app.yaml")
    if real.is_dir():
        return
    if real.exists():
        raise FailedError(
            f"root {root!r} is a file, not a directory", hint="set `root` in app.yaml to the directory that contains it"
        )
    found = sorted(path.name for path in work.iterdir() if path.is_dir() and not path.name.startswith("."))
    listed = f" (directories found: {', '.join(map(repr, found[:DIRECTORIES_LISTED_MAX]))})" if found else ""
    raise FailedError(
        f"root directory {root!r} does not exist in the app's source or build output{listed}",
        hint="check `root` in app.yaml; if the directory is generated, add the command that creates it as `build`",
    )


def _write(path: Path, content: bytes, mode: int = 0o644) -> None:
    """Replace the file atomically, because a server that is starting may be reading it."""
    fresh = path.with_suffix(f".{secrets.token_hex(4)}")
    fresh.write_bytes(content)
    fresh.chmod(mode)
    fresh.rename(path)
