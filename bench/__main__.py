"""List and run all benchmarks, or only the named ones. They use small sizes unless `--full` is given."""

from __future__ import annotations

import argparse
import subprocess
import sys

from bench.machine import ROOT
from bench.registry import CLAIMS


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m bench", description=__doc__)
    parser.add_argument("names", nargs="*", choices=[[], *CLAIMS], metavar="NAME", help=", ".join(CLAIMS))
    parser.add_argument("--full", action="store_true", help="use the full sizes that the claims refer to")
    parser.add_argument("--list", action="store_true", help="list the claims without running them")
    options = parser.parse_args()
    names = options.names or list(CLAIMS)
    for name in names:
        print(f"{name.ljust(14)} {CLAIMS[name].text.splitlines()[0]}", flush=True)
    if options.list:
        return 0
    # Each in a process of its own: none inherits another's memory or children.
    size = ["--full"] if options.full else []
    statuses = [subprocess.run([sys.executable, "-m", f"bench.{name}", *size], cwd=ROOT).returncode for name in names]
    return 1 if any(statuses) else 0


if __name__ == "__main__":
    sys.exit(main())
