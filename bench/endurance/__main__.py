"""Runs the endurance benchmark: `python -m bench.endurance --full`."""

import sys

from bench.endurance import CLAIM
from bench.harness import main

sys.exit(main(CLAIM))
