"""The audit log's files, limits and search."""

import json

import pytest

from daemon.audit import segments as segments_module
from daemon.audit.entries import ADMINS, ANONYMOUS, DATA, OTHERS, SCHEMA, Entry
from daemon.audit.folding import COUNTERS_MAX, LISTED_MAX, Folding
from daemon.audit.search import Filter, search
from daemon.audit.segments import MIB, PART_BYTES, Segments
from daemon.audit.statements import Statements
from mesh.errors import UsageError

KEY = bytes(range(32))


def entry_of(part=ADMINS, at_ms=1000, **fields):
    entry = Entry(at_ms, part, "change", "token 'ci'", "", "0a1b2c3d", "192.0.2.1", "PUT /v1/x", "Put")
    for name, value in {"outcome": "ok", "id": f"{at_ms:012x}{0:014x}", **fields}.items():
        setattr(entry, name, value)
    return entry


def line_of(at_ms, **fields):
    return json.dumps(entry_of(at_ms=at_ms, **fields).document("n1"), separators=(",", ":")).encode() + b"\n"


def test_a_full_part_loses_its_oldest_entries_and_displaces_no_other(tmp_path):
    store = Segments(tmp_path, KEY)
    store.add(ADMINS, [line_of(1, target="kept")])
    store.add(ANONYMOUS, [line_of(at_ms) for at_ms in range(2, 10_000)])
    assert MIB / 2 < sum(path.stat().st_size for path in tmp_path.glob("anonymous-*")) <= PART_BYTES[ANONYMOUS]
    found, damaged = search(store, Filter(), 20_000)
    assert (found[0]["id"], found[-1]["target"], damaged) == (entry_of(at_ms=9_999).id, "kept", 0)
    assert int(found[-2]["id"][:12], 16) > 5_000


def test_a_node_whose_clock_is_behind_keeps_its_new_entries(tmp_path, monkeypatch):
    Segments(tmp_path, KEY).add(ANONYMOUS, [line_of(at_ms) for at_ms in range(2, 10_000)])
    monkeypatch.setattr(segments_module, "wall_ms", lambda: 1)
    store = Segments(tmp_path, KEY)
    store.add(ANONYMOUS, [line_of(1, target="late") for _ in range(1_000)])
    assert search(store, Filter(words=("late",)), 1)[0]


def test_copies_merge_in_any_order_and_leave_no_gap(tmp_path):
    source, copy = Segments(tmp_path / "a", KEY), Segments(tmp_path / "b", KEY[::-1])
    (name,) = source.add(ADMINS, [line_of(1), line_of(2)])
    content = source.read(name)
    assert copy.merge(name, 100, content[100:]) == 0
    assert copy.merge(name, 0, content[:150]) == 150
    assert search(copy, Filter(), 9) == ([], 0)
    assert copy.merge(name, 100, content[100:]) == copy.merge(name, 0, content[:10]) == len(content)
    assert copy.read(name) == content
    with pytest.raises(UsageError):
        copy.merge(f"../{name}", 0, content)


def test_search_pages_prefers_the_outcome_and_counts_damage(tmp_path):
    store = Segments(tmp_path, KEY)
    store.add(ADMINS, [line_of(1, outcome="started"), b"\0\0\n", line_of(3), line_of(4, who="user 'Zoë'")])
    store.add(OTHERS, [line_of(2), line_of(1, outcome="failed")])
    newest, _ = search(store, Filter(), 2)
    older, damaged = search(store, Filter(before=newest[-1]["id"]), 2)
    assert [int(each["id"][:12], 16) for each in newest + older] == [4, 3, 2, 1]
    assert (older[-1]["outcome"], damaged) == ("failed", 1)
    assert len(search(store, Filter(who="ZOË"), 9)[0]) == 1
    assert len(search(store, Filter(since_ms=3), 9)[0]) == 2


@pytest.mark.parametrize(
    ("who", "numbers"), [("ada", [3, 1]), ("adam", [2]), ("CI", [3]), ("0a", []), ("0a1b", [1]), ("owner", [4])]
)
def test_a_caller_is_found_by_a_whole_name_or_id(tmp_path, who, numbers):
    callers = (
        ("user 'ada'", "ada", "0a1b"),
        ("user 'adam'", "adam", "0a2b"),
        ("token 'ci' of user 'ada'", "ada", "0a3b"),
        ("the local owner", "", ""),
        ("token 'the owner of ci'", "", "0a5b"),
    )
    store = Segments(tmp_path, KEY)
    store.add(ADMINS, [line_of(at, who=a, user=b, token_id=c) for at, (a, b, c) in enumerate(callers, 1)])
    assert [int(each["id"][:12], 16) for each in search(store, Filter(who=who), 9)[0]] == numbers


def test_a_flood_is_counted_in_a_bounded_number_of_entries():
    folding = Folding()
    listed = sum(folding.admit(entry_of(ANONYMOUS, address=str(number)), 0.0) for number in range(5_000))
    assert folding.admit(entry_of(ADMINS), 0.0)
    counters = folding.end_window()
    assert (listed, len(counters)) == (LISTED_MAX[ANONYMOUS], COUNTERS_MAX + 1)
    assert listed + sum(each.count for each in counters) == 5_000
    assert folding.admit(entry_of(ANONYMOUS), 61.0)


def test_many_files_are_counted_by_bucket():
    folding = Folding()
    for number in range(100):
        folding.admit(entry_of(DATA, target=f"photos/{number}", names_files=True), 0.0)
    assert [(each.target, each.count) for each in folding.end_window()] == [("photos", 100 - LISTED_MAX[DATA])]


def test_only_names_are_taken_from_a_request():
    entry = entry_of()
    secrets = {"key": "hunter2", "value": "hunter2", "url": "https://a:hunter2@b", "set": {"env.A": "hunter2"}}
    pasted = {"unset": ["B=hunter2"], "id": "fct_0a1b2c3d_hunter2_ff", "to": "postgres://a:hunter2@b/c"}
    entry.note_request({"name": "a\x1b[2J\nb\ud800", "command": ["psql", "hunter2"], **secrets, **pasted})
    document = entry.document("n1")
    assert b"hunter2" not in json.dumps(document, ensure_ascii=False).encode()
    assert (document["target"], document["details"]["set"]) == ("a\\x1b[2J\\nb\\ud800", "env.A")


@pytest.mark.parametrize(
    ("text", "tags", "statement", "part"),
    [
        ("with a as (select 1) delete from t", ["DELETE 3"], "DELETE", DATA),
        ("select 1; drop table t", ["SELECT 1", "DROP TABLE"], "SELECT, DROP TABLE", SCHEMA),
        ("/* x */ insert into t values ('hunter2')", [], "INSERT", DATA),
        ("hunter2", [], "unknown", DATA),
    ],
)
def test_the_kind_of_statement(text, tags, statement, part):
    entry = entry_of(DATA)
    statements = Statements(entry, text)
    for tag in tags:
        statements.add_tag(tag)
    assert (entry.details, entry.part) == ({"statement": statement}, part)


def test_the_files_show_no_name_and_are_ignored_under_another_key(tmp_path):
    Segments(tmp_path, KEY).add(ADMINS, [line_of(1, target="holiday.jpg")])
    assert [b"holiday" in path.read_bytes() for path in tmp_path.iterdir()] == [False]
    assert search(Segments(tmp_path, KEY), Filter(), 9)[0][0]["target"] == "holiday.jpg"
    assert not Segments(tmp_path, KEY[::-1]).sizes()
