"""EXPLAIN can be read by programs in each of PostgreSQL's formats."""

from __future__ import annotations

import json
from xml.etree import ElementTree

import yaml

from query.session.utility.explain_text import Step, lines

STEPS = [Step(0, "SCAN t"), Step(0, "LIST SUBQUERY 1"), Step(1, "SEARCH <u> & v: x=?"), Step(0, "ORDER BY")]
RESULTS = [("Execution Time", "0.5 ms")]

NESTED = [
    ("SCAN t", []),
    ("LIST SUBQUERY 1", [("SEARCH <u> & v: x=?", [])]),
    ("ORDER BY", []),
]


def nested(plans: list[dict[str, object]]) -> list[tuple[object, object]]:
    return [(plan["Node Type"], nested(plan["Plans"])) for plan in plans]  # type: ignore[arg-type]


def test_a_plan_is_the_same_in_json_and_yaml() -> None:
    for form, read in (("json", json.loads), ("yaml", yaml.safe_load)):
        (text,) = lines(STEPS, RESULTS, form)
        (query,) = read(text)
        assert query["Execution Time"] == "0.5 ms"
        assert nested(query["Plan"]["Plans"]) == NESTED


def test_a_plan_in_xml_has_all_steps() -> None:
    (text,) = lines(STEPS, RESULTS, "xml")
    space = "{http://www.postgresql.org/2009/explain}"
    found = ElementTree.fromstring(text).iter(f"{space}Node-Type")  # noqa: S314, it is our own text
    assert [each.text for each in found] == ["Query", *(step.text for step in STEPS)]


def test_a_plan_as_text_is_indented_by_its_depth() -> None:
    assert lines(STEPS, RESULTS, "text")[1:3] == ["LIST SUBQUERY 1", "  ->  SEARCH <u> & v: x=?"]
