"""Runs a GraphQL document on a double's resolvers when the provider's schema is missing.

It supports what the adapters send: fields, aliases, arguments, variables, `@include` and `@skip`. The first error ends
the request without data, as if no field were nullable.
"""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import graphql


def execute_untyped(query: str, root: Any, context: Any, variables: dict[str, Any]) -> graphql.ExecutionResult:
    def arguments(node: Any) -> dict[str, Any]:
        given = {one.name.value: graphql.value_from_ast_untyped(one.value, variables) for one in node.arguments or ()}
        return {name: value for name, value in given.items() if value is not graphql.Undefined}

    def select(value: Any, node: Any, path: list[str | int]) -> Any:
        if value is None or node.selection_set is None:
            return value
        if isinstance(value, list | tuple):
            return [select(item, node, [*path, index]) for index, item in enumerate(value)]
        selected = {}
        for field in node.selection_set.selections:
            if all(arguments(one)["if"] == (one.name.value == "include") for one in field.directives or ()):
                key = (field.alias or field.name).value
                selected[key] = select(resolve(value, field, [*path, key]), field, [*path, key])
        return selected

    def resolve(parent: Any, field: Any, path: list[str | int]) -> Any:
        info: Any = SimpleNamespace(field_name=field.name.value, context=context)
        try:
            return graphql.default_field_resolver(parent, info, **arguments(field))
        except Exception as error:
            raise graphql.located_error(error, [field], path) from error

    try:
        (operation,) = graphql.parse(query).definitions
        return graphql.ExecutionResult(select(root, operation, []))
    except graphql.GraphQLError as error:
        return graphql.ExecutionResult(None, [error])
