"""The response schemas of the API and of `--json` output. They are a public contract.

Each schema is a TypedDict, against which mypy checks the handlers and the CLI. `daemon.api.schemas` generates the
OpenAPI schemas from them, with each field's comment as its description. A field is always present unless it is marked
NotRequired; an unknown value is null.

These modules depend only on `typing`, because the CLI imports them too.
"""
