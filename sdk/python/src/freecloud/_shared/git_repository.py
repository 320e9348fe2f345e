# Generated from daemon/apps/source/git/repository.py by `make docs`. Do not edit.
"""Read-only access to a git repository: its location, configuration and tracked paths.

Git itself is never run. It may not be installed, and a repository's configuration can make it start other programs.
dulwich reads some valid indexes and includes otherwise than git, so their readers are here.

Source: gitrepository-layout(5), git-config(1), gitformat-index(5).
"""

from __future__ import annotations

import os
import re
import shutil
import struct
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from freecloud._shared.git_patterns import compile_glob
from freecloud.errors import UsageError

BOM = b"\xef\xbb\xbf"
INCLUDE_DEPTH_MAX = 10

_CONFIG_ITEM = re.compile(
    r"""\s+ | [\#;][^\n]*
    | \[ (?P<section>[A-Za-z0-9.-]+) (?:\s+"(?P<subsection>(?:[^"\\\n]|\\.)*)")? \]
    | (?P<name>[A-Za-z][A-Za-z0-9-]*) [ \t]* (?:=(?P<value>(?:[^"\\\#;\n]|\\.|"(?:[^"\\\n]|\\.)*")*))?""",
    re.VERBOSE | re.DOTALL,
)
_ESCAPES = {"n": "\n", "t": "\t", "b": "\b", "\n": ""}


class Repository(NamedTuple):
    """The paths of a git checkout: its top folder, its git directory, and the git directory shared by all worktrees."""

    top: Path
    git_dir: Path
    common_dir: Path  # differs from git_dir in a linked work tree


class IndexEntry(NamedTuple):
    """A tracked file as it was when it was last staged."""

    path: bytes
    mode: int
    name: bytes  # of its object
    size: int  # modulo 2**32
    modified_ns: int
    is_skipped: bool  # left out of a sparse checkout


def read(path: Path) -> bytes:
    """Read one of git's optional files, without its byte order mark. A missing file is empty.

    Raises:
        UsageError: The file exists but is unreadable, so the files to ignore are unknown.
    """
    if not os.path.isfile(path):  # noqa: PTH113 (Path.is_file raises below a folder that we may not enter)
        return b""
    try:
        return path.read_bytes().removeprefix(BOM)
    except OSError as error:
        hint = "make it readable; it decides which files are left out of the deploy"
        raise UsageError(f"cannot read {path}", why=error.strerror or "", hint=hint) from error


def repository_at(folder: Path) -> Repository | None:
    """Return the repository whose work tree starts at this folder, if there is one."""
    git_dir = folder / ".git"
    named_dir, named_tree = os.environ.get("GIT_DIR"), os.environ.get("GIT_WORK_TREE")
    if named_dir and named_tree and Path(named_tree).resolve() == folder:
        git_dir = Path(named_dir).resolve()
    elif (link := _line(git_dir)).startswith("gitdir: "):  # a linked work tree or a submodule
        git_dir = (folder / link.removeprefix("gitdir: ")).resolve()
    elif not _line(git_dir / "HEAD"):
        return None
    return Repository(folder, git_dir, (git_dir / _line(git_dir / "commondir")).resolve())


def repository_around(folder: Path) -> Repository | None:
    """Return the innermost repository that contains a folder, given without symbolic links."""
    return next(filter(None, map(repository_at, (folder, *folder.parents))), None)


def _line(path: Path) -> str:
    return os.fsdecode(read(path)).rstrip("\r\n")


def user_folder() -> Path:
    """Return the folder of the user's `config` and `ignore` files."""
    return expanded(os.environ.get("XDG_CONFIG_HOME") or "~/.config") / "git"


def expanded(path: str) -> Path:
    """Expand `~` as git does: HOME takes precedence on Windows too."""
    if path.startswith("~/") and (home := os.environ.get("HOME")):
        return Path(home, path[2:])
    return Path(os.path.expanduser(path))  # noqa: PTH111 (Path.expanduser raises for an unknown user)


def is_true(value: str | None) -> bool:
    """Interpret a git boolean; None stands for a setting that is absent."""
    return value is not None and value.lower() not in ("", "0", "false", "no", "off")


def configuration(repository: Repository | None) -> dict[str, str]:
    """Return the effective settings, keyed like `core.excludesfile`."""
    settings = list(_settings(repository, []))
    urls = [value for key, value in settings if key.startswith("remote.") and key.endswith(".url")]
    return dict(_settings(repository, urls) if urls else settings)


def _settings(repository: Repository | None, urls: list[str]) -> Iterator[tuple[str, str]]:
    """Yield every setting, lowest precedence first."""
    for path in _shared_config_files():
        yield from _file_settings(path, repository, urls)
    if repository is not None:
        local = list(_file_settings(repository.common_dir / "config", repository, urls))
        yield from local
        if is_true(dict(local).get("extensions.worktreeconfig")):
            yield from _file_settings(repository.git_dir / "config.worktree", repository, urls)
    count = os.environ.get("GIT_CONFIG_COUNT", "")
    for number in range(min(int(count), len(os.environ)) if count.isdecimal() else 0):
        yield os.environ.get(f"GIT_CONFIG_KEY_{number}", "").lower(), os.environ.get(f"GIT_CONFIG_VALUE_{number}", "")


def _shared_config_files() -> list[Path]:
    system = [Path("/etc/gitconfig")]
    if is_true(os.environ.get("GIT_CONFIG_NOSYSTEM")):
        system = []
    elif "GIT_CONFIG_SYSTEM" in os.environ:
        system = [Path(os.environ["GIT_CONFIG_SYSTEM"])]
    elif git := shutil.which("git"):  # Homebrew and Git for Windows keep it below their own prefix
        system.append(Path(git).parent.parent / "etc" / "gitconfig")
    if "GIT_CONFIG_GLOBAL" in os.environ:
        return [*system, Path(os.environ["GIT_CONFIG_GLOBAL"])]
    return [*system, user_folder() / "config", expanded("~/.gitconfig")]


def _file_settings(
    path: Path, repository: Repository | None, urls: list[str], depth: int = 0
) -> Iterator[tuple[str, str]]:
    if depth > INCLUDE_DEPTH_MAX:
        raise UsageError(f"cannot read {path}", why=f"git includes are nested more than {INCLUDE_DEPTH_MAX} deep")
    for key, value in _parse_config(path):
        yield key, value
        condition = re.fullmatch(r"includeif\.(.*)\.path", key)
        if key == "include.path" or (condition and repository and _holds(condition[1], path, repository, urls)):
            yield from _file_settings(path.parent / expanded(value), repository, urls, depth + 1)


def _parse_config(path: Path) -> Iterator[tuple[str, str]]:
    text = os.fsdecode(read(path)).replace("\r\n", "\n") + "\n"
    section, position = "", 0
    while position < len(text):
        item = _CONFIG_ITEM.match(text, position)
        if item is None:
            line = text.count("\n", 0, position) + 1
            hint = "fix that line; git's configuration decides which files are left out of the deploy"
            raise UsageError(f"invalid git configuration in {path}, line {line}", hint=hint)
        position = item.end()
        if item["section"]:
            section = item["section"].lower()
            if item["subsection"] is not None:
                section += "." + re.sub(r"\\(.)", r"\1", item["subsection"])
        elif item["name"]:
            value = "true" if item["value"] is None else item["value"].strip()
            unquoted = re.sub(r'(?s)\\(.)|"', lambda found: _ESCAPES.get(found[1], found[1] or ""), value)
            yield f"{section}.{item['name'].lower()}", unquoted


def _holds(condition: str, file: Path, repository: Repository, urls: list[str]) -> bool:
    """Evaluate the condition of an `includeIf` section."""
    kind, _, pattern = condition.partition(":")
    below = "**" if pattern.endswith("/") else ""
    if kind in ("gitdir", "gitdir/i"):
        if pattern.startswith(("./", "~/")):
            base = file.resolve().parent if pattern[0] == "." else expanded("~/").resolve()
            pattern = base.as_posix() + pattern[1:]
        elif not Path(pattern).is_absolute():
            pattern = "**/" + pattern
        pattern, candidates = pattern + below, [repository.git_dir.as_posix()]
    elif kind == "onbranch":
        pattern, candidates = pattern + below, re.findall("^ref: refs/heads/(.+)", _line(repository.git_dir / "HEAD"))
    elif kind == "hasconfig" and pattern.startswith("remote.*.url:"):
        pattern, candidates = pattern.removeprefix("remote.*.url:"), urls
    else:
        return False
    glob = compile_glob(os.fsencode(pattern), ignore_case=kind == "gitdir/i")
    return any(glob.fullmatch(os.fsencode(candidate)) for candidate in candidates)


def submodules(top: Path) -> dict[str, str]:
    """Return the URL of each submodule in a folder's .gitmodules, by its path."""
    settings = dict(_parse_config(top / ".gitmodules"))
    names = [key.removesuffix(".path") for key in settings if key.startswith("submodule.") and key.endswith(".path")]
    return {settings[f"{name}.path"].rstrip("/"): settings.get(f"{name}.url", "") for name in names}


def tracked_paths(repository: Repository, settings: dict[str, str]) -> set[bytes]:
    """Return the paths in the index, relative to the top of the work tree.

    Raises:
        UsageError: The index is damaged or has an unknown version.
    """
    hash_bytes = 32 if settings.get("extensions.objectformat") == "sha256" else 20
    index = repository.git_dir / "index"
    try:
        entries, link = parse_index(read(index), hash_bytes)
        if any(link[:hash_bytes]):  # a split index: most entries are in a shared file
            shared, _ = parse_index(read(index.with_name(f"sharedindex.{link[:hash_bytes].hex()}")), hash_bytes)
            deleted = set(_set_bits(link[hash_bytes:]))
            entries += [entry for number, entry in enumerate(shared) if number not in deleted]
    except (ValueError, IndexError, struct.error) as error:
        why = "it is damaged or has an unknown format"
        raise UsageError(f"cannot read the git index {index}", why=why, hint="check it with `git status`") from error
    return {entry.path for entry in entries if entry.path}  # an entry that replaces a shared one has no path


def parse_index(data: bytes, hash_bytes: int) -> tuple[list[IndexEntry], bytes]:
    """Return the entries of an index file and the content of its `link` extension."""
    if not data:
        return [], b""
    magic, version, count = struct.unpack_from(">4sII", data)
    if magic != b"DIRC" or version not in (2, 3, 4):
        raise ValueError(version)
    entries: list[IndexEntry] = []
    position, path = 12, b""
    for _ in range(count):
        start = position
        seconds, nanoseconds, mode, size, name = struct.unpack_from(f">8xII8xI8xI{hash_bytes}s", data, position)
        position += 40 + hash_bytes
        is_skipped = bool(data[position] & 0x40 and data[position + 2] & 0x40)
        position += 4 if data[position] & 0x40 else 2  # flags, and extended flags
        kept = b""
        if version == 4:  # a varint gives the number of bytes to drop from the previous path
            dropped = data[position] & 0x7F
            while data[position] & 0x80:
                position += 1
                dropped = (dropped + 1) << 7 | data[position] & 0x7F
            position, kept = position + 1, path[: len(path) - dropped]
        end = data.index(b"\0", position)
        path = kept + data[position:end]
        entries.append(IndexEntry(path, mode, name, size, seconds * 10**9 + nanoseconds, is_skipped))
        position = end + 1 if version == 4 else start + (end - start + 8) // 8 * 8
    while position + 8 <= len(data) - hash_bytes:
        name, size = struct.unpack_from(">4sI", data, position)
        position += 8 + size
        if name == b"link":
            return entries, data[position - size : position]
    return entries, b""


def _set_bits(bitmap: bytes) -> Iterator[int]:
    """Yield the positions of the set bits of an EWAH bitmap."""
    if not bitmap:
        return
    size, count = struct.unpack_from(">II", bitmap)
    position = literals = 0
    for word in struct.unpack_from(f">{count}Q", bitmap, 8):
        if literals:
            yield from (position + bit for bit in range(64) if word >> bit & 1)
            position, literals = position + 64, literals - 1
        else:
            end, literals = position + (word >> 1 & 0xFFFFFFFF) * 64, word >> 33
            if word & 1:
                yield from range(position, min(end, size))
            position = end
