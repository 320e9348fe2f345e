"""A request's JSON against its operation's schema: what fits passes, and each misfit names its field."""

from __future__ import annotations

import json
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from starlette.requests import Request

from daemon.api.access.app_tokens import OWN_ACCOUNT
from daemon.api.body import check_query
from daemon.api.operations import ARCHIVE, openapi
from daemon.startup.features import OPERATIONS
from daemon.web.auth import ANONYMOUS, LINK, SCOPES
from daemon.web.problems import problem
from daemon.web.validation import CONTAINERS_MAX, INTEGER_MAX, ITEMS_MAX, check, parse, schema
from mesh.errors import ExhaustedError, FreecloudError, ManifestError, UsageError

SCHEMA = schema(("name",), name="string", count="integer", on="boolean", words="string[]")

JSON = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats() | st.text(st.characters(), max_size=5),
    lambda inner: st.lists(inner, max_size=4) | st.dictionaries(st.text(max_size=5), inner, max_size=4),
    max_leaves=10,
)


def test_what_fits_passes() -> None:
    check({"name": "x"}, SCHEMA)
    check({"name": "x", "count": -3, "on": False, "words": ["a", ""]}, SCHEMA)
    check({"name": "x", "count": None, "words": None}, SCHEMA)


@pytest.mark.parametrize(
    ("value", "field"),
    [
        ({}, "name"),
        ({"name": None}, "name"),
        ({"name": 1}, "name"),
        ({"name": "x", "other": 1}, "other"),
        ({"name": "x", "count": True}, "count"),
        ({"name": "x", "count": 1.0}, "count"),
        ({"name": "x", "count": "1"}, "count"),
        ({"name": "x", "count": INTEGER_MAX + 1}, "count"),
        ({"name": "x", "on": 1}, "on"),
        ({"name": "x", "words": "a"}, "words"),
        ({"name": "x", "words": ["a", 1]}, "words"),
        ({"name": "\ud800"}, "name"),
    ],
)
def test_what_does_not_fit_is_told_by_its_field(value: dict[str, Any], field: str) -> None:
    with pytest.raises(UsageError) as told:
        check(value, SCHEMA)
    assert field in str(told.value)


@pytest.mark.parametrize("name", ["x", '"', "\\", '\\"'])
def test_lists_are_counted_before_they_are_made_and_brackets_in_a_text_are_none(name: str) -> None:
    with pytest.raises(ExhaustedError, match="too many arrays"):
        parse(json.dumps({"name": name, "words": [[]] * CONTAINERS_MAX}).encode(), SCHEMA)
    honest = {"name": name + "[{" * CONTAINERS_MAX}
    assert parse(json.dumps(honest).encode(), SCHEMA) == honest


def test_a_list_has_a_limit() -> None:
    with pytest.raises(ExhaustedError) as told:
        check({"name": "x", "words": ["a"] * (ITEMS_MAX + 1)}, SCHEMA)
    assert told.value.stable_code == "limit.body"


@given(st.sampled_from([op.body for op in OPERATIONS if op.body not in (None, ARCHIVE)]), st.data())
def test_any_object_fits_an_operation_or_is_told_why_not(wanted: dict[str, Any], data: st.DataObject) -> None:
    keys = st.sampled_from(sorted(wanted["properties"])) | st.text(max_size=4)
    try:
        check(data.draw(st.dictionaries(keys, JSON, max_size=5)), wanted)
    except FreecloudError as error:
        assert isinstance(error, UsageError | ExhaustedError)


def test_every_operation_has_a_known_scope_and_what_changes_something_needs_more_than_reading() -> None:
    for operation in OPERATIONS:
        assert operation.scope in (*SCOPES, LINK, ANONYMOUS), operation.path
        proves_itself = operation.path.startswith(("/v1/sign-in/", "/v1/hooks/git/", "/v1/certificate-proofs/"))
        proves_itself |= operation.path == "/v1/sign-in"
        assert (operation.scope == ANONYMOUS) == proves_itself, operation.path
        if operation.method != "GET" and not operation.path.startswith(OWN_ACCOUNT):
            assert operation.scope != "read", f"{operation.method} {operation.path}"
    assert len({(operation.method, operation.path) for operation in OPERATIONS}) == len(OPERATIONS)


def test_the_document_describes_every_operation_once() -> None:
    described = openapi(OPERATIONS, "1")
    ids = [entry["operationId"] for methods in described["paths"].values() for entry in methods.values()]
    assert len(ids) == len(set(ids)) == len(OPERATIONS)


def asked(query: str) -> Request:
    return Request({"type": "http", "method": "GET", "path": "/", "headers": [], "query_string": query.encode()})


def test_a_query_holds_what_the_operation_takes_or_is_refused_by_name() -> None:
    wanted = schema((), follow="boolean", lines="integer")
    for query in ("", "follow=1", "follow=true&lines=3", "follow=0"):
        check_query(asked(query), wanted)
    for query, told in (("folow=1", "folow"), ("follow=yes", "yes"), ("lines=3&x=", "'x'")):
        with pytest.raises(UsageError, match=told):
            check_query(asked(query), wanted)
    with pytest.raises(UsageError, match="takes no parameters"):
        check_query(asked("a=b"), schema())


def test_the_document_tells_queries_bodies_and_every_field_of_a_problem() -> None:
    described = openapi(OPERATIONS, "1")
    logs = described["paths"]["/v1/apps/{name}/logs"]["get"]["parameters"]
    assert {(one["name"], one["in"]) for one in logs} == {
        ("name", "path"),
        ("replica", "query"),
        ("lines", "query"),
        ("follow", "query"),
    }
    source = described["paths"]["/v1/bundles"]["post"]["requestBody"]["content"]
    assert list(source) == ["application/octet-stream"]
    known = described["components"]["schemas"]["Problem"]["properties"]
    assert set(problem(ManifestError("x", line=1, column=1))) <= set(known)


def test_a_body_with_a_byte_order_mark_is_read_and_bounded() -> None:
    assert parse('\ufeff{"name": "größer"}\r\n'.encode("utf-16-le"), SCHEMA) == {"name": "größer"}
    with pytest.raises(ExhaustedError):
        parse(("\ufeff" + json.dumps({"name": '"', "words": [[]] * CONTAINERS_MAX})).encode("utf-16-le"), SCHEMA)
