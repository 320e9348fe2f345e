"""The routes that replace a node which will not return. `daemon.api.replacement` has their code."""

from __future__ import annotations

from functools import partial

from daemon.api.operations import LazyHandler, Operation
from daemon.documents.recovery import Replacement, ReplacementPlan
from daemon.web.answers import LINES
from daemon.web.validation import schema

PATH = "/v1/nodes/{name}/replacement"
REPLACE = schema(("accept",), accept="string[]", gone="boolean", life_ms="integer", along_with="string[]")
PREVIEW = schema((), along_with="string")  # the ids of other nodes that are replaced too, separated by commas

_handler = partial(LazyHandler, "daemon.api.replacement.handlers")

OPERATIONS = (
    Operation(
        "GET",
        PATH,
        "admin",
        "Preview the replacement of a lost node",
        _handler("preview"),
        ReplacementPlan,
        query=PREVIEW,
    ),
    Operation(
        "POST",
        PATH,
        "admin",
        "Continue without a lost node, remove it, and invite its successor",
        _handler("replace_node"),
        Replacement,
        REPLACE,
        media_type=LINES,
    ),
)
