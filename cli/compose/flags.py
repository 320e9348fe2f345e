"""The flags of `freecloud deploy` that apply only to compose projects."""

from __future__ import annotations

import argparse


def add_flags(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--profile", action="append", metavar="NAME", help="compose: also deploy this profile")
    parser.add_argument("--prune", action="store_true", help="compose: remove services that have left the file")
    parser.add_argument(
        "--without",
        action="append",
        metavar="KEY",
        help="compose: leave out this unsupported key, now and in later deploys; `unsupported` for all present ones",
    )
    parser.add_argument(
        "--import-folder", action="append", metavar="DIR", help="compose: copy this mounted folder into a volume, once"
    )
    parser.add_argument(
        "--share-folder",
        action="append",
        metavar="DIR",
        help="compose: use this mounted folder where it is; on a node, this also shares it",
    )
    parser.add_argument(
        "--start-empty",
        action="append",
        metavar="MOUNT",
        help="compose: replace this outside path, empty folder or external volume with a new, empty volume",
    )
    parser.add_argument(
        "--ship-folder",
        action="append",
        metavar="DIR",
        help="compose: send this mounted folder with each deploy; what a container writes to it is lost",
    )


def used_flags(options: argparse.Namespace) -> list[str]:
    """Name those of these flags that were given."""
    flags = ("--profile", "--prune", "--without", "--import-folder", "--ship-folder", "--share-folder", "--start-empty")
    return [flag for flag in flags if getattr(options, flag[2:].replace("-", "_"))]
