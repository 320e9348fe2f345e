"""Packing of an app's source folder into one .tar.gz. The same files give the same bytes, and so the same release.

Files that git ignores are left out, and so are `.git`, `.venv`, `node_modules` and byte code. Symbolic links are
refused by name, because the daemon would refuse them too.
"""

from __future__ import annotations

import gzip
import os
import re
import sys
import tarfile
from collections.abc import Iterator
from pathlib import Path
from typing import IO

from cli import output
from cli.git.ignores import Ignores
from cli.git.patterns import parse_rules
from mesh.errors import UsageError

ENTRIES_MAX = 20_000
BYTES_MAX = 1024 * 1024 * 1024
ALWAYS_IGNORED = parse_rules(b".git\n.venv/\n__pycache__/\n*.pyc\nnode_modules/\n.DS_Store")
PLACEHOLDERS = (".gitignore", ".gitkeep", ".keep", "app.yaml")
"""Files that a repository often keeps in an otherwise ignored build folder."""

ENV_FILE = re.compile(r"\.env(rc|[._-].*)?|.*\.env", re.IGNORECASE | re.DOTALL)
ENV_TEMPLATE = re.compile(r"(^|[._-])(example|sample|template|tmpl|tpl|dist)(\.env)?$", re.IGNORECASE)
TOO_MUCH = "add the files that the app does not need to .gitignore"


def pack(source: Path, into: IO[bytes], project: Path | None = None) -> int:
    """Write the archive of a folder and return the number of files. Warn on stderr about each `.env` file in it.

    Args:
        project: The manifest's folder. Outside a repository, `.gitignore` files are read from there downwards.

    Raises:
        UsageError: The folder is missing, empty or too large, or it contains a link.
    """
    if not source.is_dir():
        raise UsageError(f"source folder {source} does not exist", hint="`source:` is relative to the manifest")
    files = _select(source, Ignores.of(source, project or source))
    if not files:
        hint = "check `source:` in the manifest, and the rules in .gitignore"
        raise UsageError(f"source folder {source} has no files to deploy", hint=hint)
    for path in files:
        if _is_env_file(path.name):
            output.warn(
                f"{output.one_line(str(path))} is included in the deploy and may contain secrets; "
                "add it to .gitignore and use `freecloud secrets set` instead"
            )
    with (
        gzip.GzipFile(fileobj=into, mode="wb", mtime=0, filename="") as packed,
        tarfile.open(fileobj=packed, mode="w", format=tarfile.PAX_FORMAT) as archive,
    ):
        total = 0
        for path in files:
            total += _add(archive, source, path)
            if total > BYTES_MAX:
                raise UsageError(f"source folder {source} is larger than {BYTES_MAX >> 20} MiB", hint=TOO_MUCH)
    return len(files)


def _add(archive: tarfile.TarFile, source: Path, path: Path) -> int:
    with path.open("rb") as content:
        size = os.fstat(content.fileno()).st_size
        member = tarfile.TarInfo(path.relative_to(source).as_posix())
        member.size = size
        # Only the owner's execute bit is of the app; owner, group, times and the rest are of this machine.
        executable = bool(os.fstat(content.fileno()).st_mode & 0o100)
        if sys.platform == "win32":  # no execute bit there, so scripts are recognised by their first line
            executable = content.peek(2).startswith(b"#!")
        member.mode = 0o755 if executable else 0o644
        archive.addfile(member, content)
    return size


def _select(source: Path, ignores: Ignores) -> list[Path]:
    """List the files to pack. A source that is ignored as a whole, such as a build folder, is packed anyway."""
    kept = [] if ignores.folder_is_ignored else list(_files(source, ignores, []))
    if any(path.name not in PLACEHOLDERS for path in kept):
        return kept
    left_out: list[Path] = []
    files = list(_files(source, ignores.as_source(), left_out))
    if extra := len(files) - len(kept):
        name = output.one_line(str(source))
        output.warn(f"git ignores the source folder {name}; deploying {output.count(extra, 'ignored file')} from it")
    # A rule such as `*.js` may be meant for the sources only, and would silently remove build output.
    if notable := [path for path in left_out if not _is_env_file(path.name) and not _is_built_in(path.name, True)]:
        more = f" and {len(notable) - 1} more" if len(notable) > 1 else ""
        output.warn(f"ignore rules leave {output.one_line(str(notable[0]))}{more} out of the deploy")
    return files


def _files(source: Path, top: Ignores, left_out: list[Path]) -> Iterator[Path]:
    count = 0
    pending = [(source, top)]
    while pending:
        folder, ignores = pending.pop()
        folders = []
        for path in sorted(folder.iterdir(), key=lambda entry: entry.name):  # Windows paths compare without case
            is_folder = not path.is_symlink() and path.is_dir()
            if _is_left_out(path.name, is_folder, ignores):
                left_out.append(path)
                continue
            if path.is_symlink() or not (is_folder or path.is_file()):
                why = "it is a symbolic link" if path.is_symlink() else "it is not a regular file"
                raise UsageError(
                    f"cannot deploy {path}", why=why, hint="replace it with a copy, or add it to .gitignore"
                )
            if is_folder:
                folders.append((path, ignores.enter(path.name)))
                continue
            count += 1
            if count > ENTRIES_MAX:
                raise UsageError(f"source folder {source} has more than {ENTRIES_MAX} files", hint=TOO_MUCH)
            yield path
        pending.extend(reversed(folders))


def _is_left_out(name: str, is_folder: bool, ignores: Ignores) -> bool:
    if _is_built_in(name, is_folder):
        return name == ".git" or not ignores.includes_by_name(name, is_folder)
    if not is_folder and _is_env_file(name):
        # Stricter than git: a .env that was committed by mistake, or lies in a submodule, still obeys the rule.
        return ignores.matches_in_any_repository(name)
    # Also stricter than git: a rule within the source is how users keep a committed file out of a deploy.
    return ignores.ignores(name, is_folder) or ignores.matches_in_source(name, is_folder)


def _is_built_in(name: str, is_folder: bool) -> bool:
    return any(rule.matches(os.fsencode(name), is_folder) for rule in ALWAYS_IGNORED)


def _is_env_file(name: str) -> bool:
    return ENV_FILE.fullmatch(name) is not None and ENV_TEMPLATE.search(name) is None
