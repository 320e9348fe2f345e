"""`freecloud init`: write the app.yaml that `freecloud deploy` would choose. It needs no running node."""

from __future__ import annotations

import argparse
from pathlib import Path

from cli import output
from cli.project.manifest_file import find_manifest
from mesh.errors import ConflictError, UsageError


def configure(parser: argparse.ArgumentParser, name: str) -> None:
    parser.add_argument("folder", nargs="?", default=".", metavar="DIR", help="the app's folder (default: this one)")
    parser.add_argument("--name", help="the app's name (default: the folder's)")
    parser.add_argument("--force", action="store_true", help="overwrite an existing app.yaml")
    parser.add_argument("--json", action="store_true", help="print JSON")
    parser.epilog = "example:\n  freecloud init --name shop"
    parser.set_defaults(run=run)


def run(options: argparse.Namespace) -> int:
    from cli.project.detection import detect_folder, report
    from daemon.detection.detect import check_name

    folder = Path(options.folder)
    if not options.folder or not folder.is_dir():
        raise UsageError(f"folder {options.folder!r} does not exist")
    existing = find_manifest(folder)
    if existing is not None and not options.force:
        raise ConflictError(f"{existing} already exists", hint="deploy it with `freecloud deploy`, or add --force")
    found = detect_folder(folder, name="" if options.name is None else check_name(options.name))
    assert found["manifest"] is not None
    path = existing or folder / "app.yaml"
    if path.is_symlink():  # replace the link, and leave the file that it points to
        path.unlink()
    with path.open("w" if options.force else "x", encoding="utf-8", newline="\n") as file:
        file.write(found["manifest"])
    if options.json:
        output.result(found)
    else:
        report(found, f"found {found['summary']}")
        output.line(f"wrote {path}; deploy it with `freecloud deploy{'' if folder == Path() else f' {folder}'}`")
    return 0
