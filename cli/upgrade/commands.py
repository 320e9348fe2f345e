"""The flags of `freecloud upgrade`."""

from __future__ import annotations

import argparse
import os
from pathlib import Path

from mesh.errors import UsageError


def configure(parser: argparse.ArgumentParser, name: str) -> None:
    parser.add_argument("source", nargs="?", metavar="SOURCE", help="the new version: a clone's folder, or a wheel")
    parser.add_argument(
        "--ssh", action="append", default=[], metavar="USER@HOST", help="also upgrade this machine's node (repeatable)"
    )
    parser.add_argument(
        "--watch", default="1m", metavar="DURATION", help="how long the nodes must work after each switch (default: 1m)"
    )
    parser.add_argument(
        "--timeout", default="10m", metavar="DURATION", help="limit for a safe stop or a healthy node (default: 10m)"
    )
    parser.add_argument("--force", action="store_true", help="restart each node even if stopping it is not safe")
    parser.add_argument("-y", "--yes", action="store_true", help="do not ask before an upgrade that cannot be undone")
    ending = parser.add_mutually_exclusive_group()
    ending.add_argument("--undo", action="store_true", help="return the nodes of an unfinished upgrade")
    ending.add_argument("--finish", action="store_true", help="end an unfinished upgrade without the missing nodes")
    parser.add_argument("--json", action="store_true", help="print JSON")
    parser.add_argument("--home", metavar="DIR", help="state directory of the local daemon (env: FREECLOUD_HOME)")
    group = parser.add_argument_group("for every --ssh")
    group.add_argument("--ssh-port", type=int, metavar="PORT", help="port of the SSH server")
    group.add_argument("--ssh-identity", metavar="FILE", help="private key to log in with")
    group.add_argument("--ssh-config", metavar="FILE", help="SSH configuration to use instead of ~/.ssh/config")
    group.add_argument("--remote-home", metavar="DIR", help="state directory on that machine (default: it is found)")
    group.add_argument("--remote-python", metavar="PATH", help="Python 3.14 on that machine (default: it is found)")
    parser.epilog = "example:\n  freecloud upgrade . --ssh pi@n2.lan --ssh pi@n3.lan"
    parser.set_defaults(run=run)


def run(options: argparse.Namespace) -> int:
    is_ending = options.undo or options.finish
    if is_ending and options.source is not None:
        raise UsageError(f"{'--undo' if options.undo else '--finish'} takes no SOURCE")
    if not is_ending and not options.source:
        raise UsageError("SOURCE is missing", hint="give the folder of a freecloud clone, or a wheel")
    from cli.upgrade.run import Run

    if is_ending:
        return Run(options).undo() if options.undo else Run(options).finish()
    return Run(options).upgrade(Path(os.path.expanduser(options.source)))  # noqa: PTH111 (it never raises)
