"""The OpenAPI document says of each answer what its type says."""

from __future__ import annotations

from typing import Any, Literal, NotRequired, TypedDict

import pytest

from cli.documents import PRINTED
from daemon.api.operations import openapi
from daemon.api.schemas import components
from daemon.documents.problem import BrokenOff, Problem
from daemon.startup.features import OPERATIONS
from tests.tools.documents_page import broken_promises, documents, promised
from tests.tools.schema_check import SchemaCheck


class Wheel(TypedDict):
    """It turns."""

    spokes: int


class Cart(TypedDict):
    """It rolls."""

    name: str
    load_kg: float | None
    colour: Literal["red", "green"] | None
    wheels: list[Wheel]
    labels: dict[str, str]
    owner: NotRequired[str]


class Named(TypedDict):
    name: str  # Its name


class Weighed(TypedDict):
    load_kg: int  # Its load,
    # without the driver


class Wagon(Named, Weighed):
    """It has two base classes."""


CART: dict[str, Any] = {
    "name": "barrow",
    "load_kg": 2,
    "colour": "red",
    "wheels": [{"spokes": 8}],
    "labels": {"a": "b"},
}


def test_a_value_of_the_type_fits_its_schema() -> None:
    check = SchemaCheck(components([Cart]))
    for cart in (CART, CART | {"owner": "me"}, CART | {"load_kg": None, "colour": None, "wheels": [], "labels": {}}):
        assert not list(check.misfits(cart, {"$ref": "#/components/schemas/Cart"}))
    assert check.met == {"Cart", "Wheel"}


@pytest.mark.parametrize(
    ("changes", "told"),
    [
        ({"name": None}, "$.name is None, not string"),
        ({"load_kg": True}, "$.load_kg is True, not number or null"),
        ({"colour": "blue"}, "$.colour is 'blue', none of"),
        ({"wheels": [{"spoke": 8}]}, "$.wheels[0].spokes is missing"),
        ({"labels": {"a": 1}}, "$.labels.a is 1, not string"),
        ({"owner": None}, "$.owner is None, not string"),
        ({"wheel": []}, "$.wheel is described nowhere"),
    ],
)
def test_any_other_value_is_told_by_its_place(changes: dict[str, Any], told: str) -> None:
    check = SchemaCheck(components([Cart]))
    assert told in "\n".join(check.misfits(CART | changes, {"$ref": "#/components/schemas/Cart"}))


def test_descriptions_come_from_every_base_class_and_may_span_lines() -> None:
    fields = components([Wagon])["Wagon"]["properties"]
    assert [each["description"] for each in fields.values()] == ["Its name", "Its load, without the driver"]


def test_every_document_on_the_page_is_answered_or_printed() -> None:
    told = {field.partition(".")[0] for field in promised(documents())}
    used = components([*(operation.answer for operation in OPERATIONS), *PRINTED.values(), Problem, BrokenOff])
    assert told == set(used)


def test_a_field_that_is_renamed_or_of_another_type_is_missed_and_a_new_one_is_not() -> None:
    before = "### Cart\n| `name` | string | its name |\n| `load_kg` | number | on it |\n"
    assert not broken_promises(before, before + "| `wheels` | integer | below it |\n")
    assert broken_promises(before, before.replace("`name`", "`title`")) == ["Cart.name (string)"]
    assert broken_promises(before, before.replace("number", "number or null")) == ["Cart.load_kg (number)"]


def test_every_field_of_every_answer_says_what_it_is() -> None:
    described = openapi(OPERATIONS, "1")["components"]["schemas"]
    assert described["App"]["properties"]["name"] == {"type": "string", "description": "App name, from its manifest"}
    without = [
        f"{name}.{field}"
        for name, schema in described.items()
        for field, told in schema["properties"].items()
        if not told.get("description")
    ]
    assert not without
