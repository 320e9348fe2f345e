"""Validation against the providers' published schemas, which are test data outside the repository.

Without them the doubles run unvalidated, unless FREECLOUD_REQUIRE_DATA=1.

The validator is stricter than OpenAPI in one way: it rejects a property that the schema does not list, so a misspelt
field cannot pass. It is more lenient in two: `oneOf` means `anyOf`, because the published alternatives overlap, and a
double may leave required fields out of a response.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from functools import cache
from pathlib import Path
from typing import Any
from urllib.parse import unquote

import graphql
from jsonschema import ValidationError, validators
from openapi_schema_validator import OAS30Validator

from tests.tiers import missing_data, requires_data

SPECS = Path(__file__).resolve().parents[3] / "shared/reference/specs"


def require_schemas() -> None:
    """Skip a test of the validation itself if the schemas are missing."""
    if not SPECS.exists():
        missing_data(f"the providers' doubles ran without schema validation: {SPECS} is missing")


def _read(file: str) -> str | None:
    if (SPECS / file).exists():
        return (SPECS / file).read_text()
    if requires_data() or SPECS.exists():
        missing_data(f"the provider's schema {SPECS / file} is missing")
    return None


@cache
def graphql_schema(file: str) -> graphql.GraphQLSchema | None:
    """Load SDL or an introspection result."""
    if (text := _read(file)) is None:
        return None
    if file.endswith(".graphql"):
        return graphql.build_schema(text, assume_valid=True)
    document = json.loads(text)
    return graphql.build_client_schema(document.get("data", document), assume_valid=True)


@cache
def openapi(file: str, repair: Callable[[dict[str, Any]], None] | None = None) -> OpenApi | None:
    """Load an OpenAPI 3.0 document. `repair` corrects its known faults in place."""
    if (text := _read(file)) is None:
        return None
    document = json.loads(text)
    if repair:
        repair(document)
    return OpenApi(document)


class OpenApi:
    def __init__(self, document: dict[str, Any]) -> None:
        self._document = document
        self._requests = self._validator(needs_required=True)
        self._responses = self._validator(needs_required=False)

    def request_faults(self, method: str, template: str, query: Mapping[str, list[str]], body: Any) -> list[str]:
        """Return what is wrong with a request. `template` is a path as the document writes it."""
        item = self._document["paths"].get(template, {})
        if method.lower() not in item:
            return [f"the schema has no {method} {template}"]
        operation = item[method.lower()]
        parameters = map(self._resolve, [*item.get("parameters", ()), *operation.get("parameters", ())])
        known = {each["name"]: each for each in parameters if each["in"] == "query"}
        faults = [f"unknown query parameter {name}" for name in query if name not in known]
        for name, parameter in known.items():
            if name in query:
                faults += self._parameter_faults(self._resolve(parameter.get("schema", {})), query[name])
            elif parameter.get("required"):
                faults.append(f"missing query parameter {name}")
        described = self._resolve(operation.get("requestBody", {}))
        content = described.get("content", {})
        if body is not None and "application/json" in content:
            faults += _faults(self._requests, content["application/json"].get("schema", {}), body)
        elif body is not None:
            faults.append("this operation takes no JSON body")
        elif described.get("required") and set(content) == {"application/json"}:
            faults.append("the JSON body is missing")
        return faults

    def response_faults(self, method: str, template: str, status: int, data: Any) -> list[str]:
        responses = self._document["paths"][template][method.lower()]["responses"]
        if str(status) not in responses:
            return [f"the schema has no status {status}"]
        content = self._resolve(responses[str(status)]).get("content", {})
        return _faults(self._responses, content.get("application/json", {}).get("schema", {}), data)

    def _parameter_faults(self, schema: dict[str, Any], texts: list[str]) -> list[str]:
        if schema.get("type") == "array":
            items = self._resolve(schema.get("items", {}))
            return [
                fault for text in texts for one in text.split(",") for fault in self._parameter_faults(items, [one])
            ]
        faults = _faults(self._requests, schema, texts[-1])
        with suppress(ValueError):
            return faults and _faults(self._requests, schema, json.loads(texts[-1]))
        return faults

    def _resolve(self, node: Any) -> Any:
        while "$ref" in node:
            parts, node = unquote(node["$ref"]).split("/")[1:], self._document
            for part in parts:
                node = node[int(part) if isinstance(node, list) else part.replace("~1", "/").replace("~0", "~")]
        return node

    def _validator(self, *, needs_required: bool) -> Any:
        def reference(validator: Any, target: str, instance: Any, schema: Any) -> Iterator[ValidationError]:
            yield from validator.descend(instance, self._resolve({"$ref": target}))

        def any_of(validator: Any, choices: list[Any], instance: Any, schema: Any) -> Iterator[ValidationError]:
            if choices and not (instance is None and schema.get("nullable")):
                yield from OAS30Validator.VALIDATORS["anyOf"](validator, choices, instance, schema)

        def all_of(validator: Any, parts: list[Any], instance: Any, schema: Any) -> Iterator[ValidationError]:
            for part in parts:
                yield from validator.descend(instance, {"additionalProperties": True, **self._resolve(part)})

        def properties(validator: Any, listed: Any, instance: Any, schema: Any) -> Iterator[ValidationError]:
            yield from OAS30Validator.VALIDATORS["properties"](validator, listed, instance, schema)
            is_open = not listed or {"additionalProperties", "oneOf", "anyOf", "allOf"} & schema.keys()
            if isinstance(instance, dict) and not is_open and (unknown := instance.keys() - listed.keys()):
                yield ValidationError(f"unknown properties {sorted(unknown)}")

        keywords = {"$ref": reference, "oneOf": any_of, "anyOf": any_of, "allOf": all_of, "properties": properties}
        return validators.extend(OAS30Validator, keywords | ({} if needs_required else {"required": lambda *_: ()}))


def _faults(validator: Any, schema: Any, value: Any) -> list[str]:
    errors = validator(schema, format_checker=OAS30Validator.FORMAT_CHECKER).iter_errors(value)
    return [f"{error.json_path}: {error.message[-300:]}" for error in errors]


def path_pattern(template: str) -> re.Pattern[str]:
    """Return the pattern of a path template. A parameter named `path` may contain slashes."""
    return re.compile(re.sub(r"\{(\w+)\}", lambda found: "(.+)" if found[1] == "path" else "([^/]+)", template))
