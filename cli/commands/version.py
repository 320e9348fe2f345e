"""`freecloud version`."""

from __future__ import annotations

import argparse
import platform
from typing import TYPE_CHECKING

from cli import output
from daemon.version import VERSION

if TYPE_CHECKING:
    from cli.documents import Version


def configure(parser: argparse.ArgumentParser, name: str) -> None:
    parser.add_argument("--json", action="store_true", help="print JSON")
    parser.epilog = "example:\n  freecloud version"
    parser.set_defaults(run=run)


def run(options: argparse.Namespace) -> int:
    if options.json:
        document: Version = {"version": VERSION, "python": platform.python_version()}
        output.result(document)
    else:
        output.line(f"freecloud {VERSION}")
    return 0
