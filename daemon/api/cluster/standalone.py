"""Routes for standalone nodes: hosted nodes that start their apps from a remote's bucket.

Their code is imported at the first request. No route takes the container's credential: the client tests it, and puts it
into FREECLOUD_STANDALONE.
"""

from __future__ import annotations

from functools import partial

from daemon.api.operations import LazyHandler, Operation
from daemon.api.services import Services
from daemon.documents.hosted import Standalone
from daemon.edge.standalone.state import standalone_warnings
from daemon.web.validation import schema

SET = schema(
    ("remote",), remote="string", public_url="string", allow_http="boolean", folder="string", dry_run="boolean"
)


def status_warnings(services: Services) -> list[str]:
    standalone = services.ledger.state.standalone
    if not standalone.nodes and not standalone.unused:
        return []
    return list(standalone_warnings(services))


PATH = "/v1/nodes/{name}/standalone"

_handler = partial(LazyHandler, "daemon.api.cluster.standalone_handlers")

OPERATIONS = (
    Operation("GET", PATH, "read", "Show the state of a hosted node's bucket", _handler("show"), Standalone),
    Operation(
        "PUT", PATH, "admin", "Keep a hosted node's apps in a bucket", _handler("turn_on"), Standalone, SET, adds=True
    ),
    Operation("DELETE", PATH, "admin", "Delete a hosted node's apps from its bucket", _handler("turn_off"), Standalone),
)
