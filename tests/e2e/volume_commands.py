"""Runs `freecloud volumes`, and checks its JSON against the schemas."""

import json

from tests.tools.schema_check import misfits_printed


def run_volumes(node, verb, *words):
    """Run a command that must succeed, and return its last document."""
    done = node.run("volumes", verb, *map(str, words), "--json")
    assert done.status == 0, done.err
    assert not misfits_printed(f"volumes {verb}", done.out)
    return json.loads(done.out.splitlines()[-1])
