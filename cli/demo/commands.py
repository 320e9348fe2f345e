"""Options of `freecloud demo`. The demo itself needs Linux, so it is imported only when it runs."""

from __future__ import annotations

import argparse
from pathlib import Path

from cli.options import require_linux


def configure(parser: argparse.ArgumentParser, name: str) -> None:
    parser.add_argument("--keep", action="store_true", help="leave the nodes running and print how to use them")
    parser.add_argument("--folder", metavar="DIR", help="empty folder for the nodes' state (default: a temporary one)")
    parser.add_argument("--data", metavar="DIR", type=Path, help="also load schema.sql and TABLE.csv.gz files from DIR")
    parser.add_argument("--json", action="store_true", help="print the final table as JSON")
    parser.epilog = "example:\n  freecloud demo --keep"
    parser.set_defaults(run=run)


def run(options: argparse.Namespace) -> int:
    require_linux("freecloud demo")
    from cli.demo import demo

    return demo.run(options)
