"""Selects a static site's files to upload to a provider, leaving out any that freecloud's own server would hide."""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

from cli import output
from daemon.apps.source.pack import BYTES_MAX
from daemon.apps.source.source_files import ENTRIES_MAX, TOO_MUCH, SourceFile, select
from daemon.providers.sites_source import StaticApp, unpack
from mesh.errors import UsageError
from mesh.secret_files import KEY_FILE_BYTES_MAX, holds_private_key, is_env_file, is_secret_path, may_hold_private_key

Files = dict[str, Path]
"""Real paths, by the path below a folder with forward slashes."""


def source_files(source: Path, project: Path, without: Sequence[Path]) -> Files:
    """List the files that a deploy to the mesh would upload, apart from those in `without`."""
    if not source.is_dir():
        raise UsageError(f"source folder {source} does not exist", hint="`source:` is relative to the manifest")
    selection = select(source, project)
    selection.check_content()
    for warning in selection.warnings:
        output.warn(warning)
    excluded = {path.resolve() for path in without}
    return {
        file.path.relative_to(source).as_posix(): file.real
        for file in selection.files
        if file.real not in excluded and not _exposes_private_file(file, source)
    }


def _exposes_private_file(file: SourceFile, source: Path) -> bool:
    """Check for a link with a public name to a private file, and warn about it."""
    target = file.real.relative_to(os.path.commonpath([source.resolve(), file.real])).as_posix()
    is_exposed = is_secret_path(target) and not is_secret_path(file.path.relative_to(source).as_posix())
    if is_exposed:
        output.warn(f"{file.path} is left out, because it links to the private file {file.real}")
    return is_exposed


def copy_source(source: Path, project: Path, without: Sequence[Path], copy: Path) -> None:
    """Fill a new folder with the source, as a node would get it."""
    if source.is_file():
        unpack(source, copy)
        return
    files = source_files(source, project, without)
    if sum(real.stat().st_size for real in files.values()) > BYTES_MAX:
        raise UsageError(f"source folder {source} is larger than {BYTES_MAX >> 20} MiB", hint=TOO_MUCH)
    copy.mkdir()
    for path, real in files.items():
        (copy / path).parent.mkdir(parents=True, exist_ok=True)
        shutil.copyfile(real, copy / path)
        (copy / path).chmod(0o755 if real.stat().st_mode & 0o100 else 0o644)


def below(files: Files, root: str) -> Files:
    prefix = "" if root == "." else f"{root}/"
    return {path.removeprefix(prefix): real for path, real in files.items() if path.startswith(prefix)}


def built_files(copy: Path, root: str) -> Files:
    """List the root of a built or unpacked source. Links count only if they lead to a public file in the root."""
    top = (copy / root).resolve()
    if not top.is_dir() or not top.is_relative_to(copy.resolve()):
        what = f"the root directory {root!r} is not a folder of the built source"
        raise UsageError(what, hint="set `root` in app.yaml to the folder that the build writes")
    return dict(_walk(top))


def _walk(top: Path) -> Iterator[tuple[str, Path]]:
    pending: list[tuple[str, Path, tuple[Path, ...]]] = [("", top, (top,))]
    count = 0
    while pending:
        prefix, folder, around = pending.pop()
        for entry in sorted(folder.iterdir()):
            count += 1
            if count > 5 * ENTRIES_MAX:
                raise UsageError(f"the site has more than {5 * ENTRIES_MAX} files and folders", hint="check `root`")
            path, real = prefix + entry.name, Path(os.path.realpath(entry))
            if entry.is_symlink() and (
                not real.is_relative_to(top) or real in around or is_secret_path(real.relative_to(top).as_posix())
            ):
                _warn_of_link(path)
            elif real.is_dir() and not is_secret_path(path):
                pending.append((f"{path}/", real, (*around, real)))
            elif real.is_file():
                yield path, real


def _warn_of_link(path: str) -> None:
    output.warn(f"{path} is left out, because it does not link to a file of the site")


def prebuilt_files(app: StaticApp, source: Path, project: Path, without: Sequence[Path]) -> Files:
    """List the output of a build that the user ran, and warn if the source has changed since."""
    if app.root == ".":
        if app.build:
            output.warn(f"`{app.build.strip()}` is not run, and output that git ignores is not published")
        return source_files(source, project, without)
    if not (source / app.root).is_dir():
        first = f"run `{app.build.strip()}` in {source.resolve()} first, or deploy without --no-build"
        raise UsageError(f"{source / app.root} does not exist", hint=first if app.build else "check `root` in app.yaml")
    if not (source / app.root).resolve().is_relative_to(source.resolve()):
        raise UsageError(f"cannot publish {source / app.root}", why="it links to a folder outside the source")
    files, top = source_files(source / app.root, project, without), (source / app.root).resolve()
    for path in [path for path, real in files.items() if not real.is_relative_to(top)]:
        _warn_of_link(path)
        del files[path]
    built_at = max((real.stat().st_mtime for real in files.values()), default=0)
    inputs = [file for file in select(source, project).files if not is_secret_path(file.path.name)]
    newer = [file.path for file in inputs if file.real.stat().st_mtime > built_at]
    if app.build and files and newer:
        stale = f"{source / app.root} may be out of date: {newer[0]} changed after it was built"
        output.warn(f"{stale}; run `{app.build.strip()}`, or deploy without --no-build")
    return files


def public_files(files: Mapping[str, Path]) -> Files:
    """Drop dotfiles, manifests, files of environment variables and private keys. Warn about databases."""
    for path in files:
        name = path.rpartition("/")[2]
        is_expected = name.startswith((".", "app.y")) and not is_env_file(name)
        if is_secret_path(name) and not is_expected:
            output.note(f"{path} is not published, because it may contain secrets")
    public = {}
    for path, real in files.items():
        if is_secret_path(path):
            continue
        with real.open("rb") as file:
            head = file.read(KEY_FILE_BYTES_MAX)
        if may_hold_private_key(path, real.stat().st_size) and holds_private_key(head):
            output.warn(f"{path} is not published, because it is a private key")
            continue
        if head.startswith(b"SQLite format 3"):
            output.warn(f"{path} is a database, and anyone will be able to download it")
        public[path] = real
    return public
