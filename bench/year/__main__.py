"""Runs an owner's year: `python -m bench.year --full`."""

import argparse
import sys
from dataclasses import replace
from functools import partial

from bench.harness import main
from bench.year import CLAIM
from bench.year.events import EVENTS

parser = argparse.ArgumentParser(prog="python -m bench.year", add_help=False, allow_abbrev=False)
parser.add_argument("--event", action="append", choices=EVENTS)
options, others = parser.parse_known_args()
sys.exit(main(replace(CLAIM, measure=partial(CLAIM.measure, chosen=options.event or EVENTS)), others))
