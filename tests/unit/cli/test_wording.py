"""The words that people read for app states, events and the node's own log lines."""

import json
import re
from pathlib import Path

import pytest

from cli.app_states import app_state
from cli.commands.events import plain
from scheduler.runtimes.logs import first_note, shown_text

ROOT = Path(__file__).parents[3]
CASES = json.loads((ROOT / "dashboard/src/lib/app_states.json").read_text())


@pytest.mark.parametrize(("name", "changes"), CASES)
def test_the_cli_names_an_apps_state_as_the_dashboard_does(name, changes):
    app = {"state": "stable", "replicas": 2, "healthy": 2, "asleep": 0, "stopped": False, "idle": False}
    assert app_state(app | changes) == name


def test_the_guide_lists_every_state():
    section = (ROOT / "docs/guides/apps.md").read_text().partition("## App states")[2].partition("\n## ")[0]
    assert set(re.findall(r"^\| `(\w+)`", section, re.MULTILINE)) == {name for name, _ in CASES}


@pytest.mark.parametrize(
    ("kind", "text", "shown"),
    [
        ("app.stable", "shop release 2", ("app.running", "shop release 2")),
        ("limit.hit", "limit.head was hit once: header size", ("limit.hit", "a limit was hit once: header size")),
        ("limit.hit", "limit.head was hit once", ("limit.hit", "limit.head was hit once")),  # from an older node
        ("ledger.voters", "added as voter: n2", ("cluster.voters", "added as voter: n2")),
        ("leader.elected", "n1 (term 4)", ("leader.elected", "n1")),
    ],
)
def test_events_are_shown_without_codes(kind, text, shown):
    assert plain({"kind": kind, "text": text}) == shown


def test_the_first_note_is_stored_as_released_versions_expect_and_shown_without_its_index():
    note = first_note(3, 46)
    assert note == "preparing release 3 (assignment 46)"
    assert shown_text("freecloud", note) == "preparing release 3"
    assert shown_text("stdout", note) == note
    assert shown_text("stdout", "\x1b[31m") == "\\x1b[31m"
