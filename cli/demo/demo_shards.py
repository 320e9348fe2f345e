"""The demo's sharded table: check that its rows are replicated, survive a node's loss, and return to three copies."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any

from cli import output
from cli.demo import demo_database
from cli.demo.demo_database import SHARDED
from cli.demo.demo_files import Node

if TYPE_CHECKING:
    from daemon.documents.shards import Shards

COPIES = 3

Wait = Callable[[str, Callable[[], Any]], Any]


def wait_drained(nodes: Sequence[Node], rows: int, wait: Wait) -> dict[str, int]:
    """Wait until the table's rows have left the buffer, so that only holders have them. Return each node's count."""
    table = demo_database.sharded_oid(nodes[0])

    def drained() -> Shards | None:
        found: Shards = nodes[0].client.get(f"/v1/db/shards?table={table}")
        is_empty = found["buffer"] is not None and not found["buffer"]["rows"]
        stored = sum(holder["rows"] or 0 for holder in found["holders"])
        return found if is_empty and stored == COPIES * rows and _is_placed(found, nodes) else None

    found: Shards = wait(f"the rows of {SHARDED} to reach their holders", drained)
    counts = {holder["name"]: holder["rows"] or 0 for holder in found["holders"]}
    output.note(
        f"rows of the sharded table {SHARDED} per node: " + ", ".join(f"{name} {counts[name]}" for name in counts)
    )
    return counts


def wait_repaired(nodes: Sequence[Node], wait: Wait) -> None:
    """Wait until every shard has all its copies on these nodes."""
    wait("three copies of each shard again", lambda: _is_placed(nodes[0].client.get("/v1/db/shards"), nodes))


def _is_placed(found: Shards, nodes: Sequence[Node]) -> bool:
    """Return whether exactly these nodes hold shards, each shard has all its copies, and none is moving."""
    holders = {name for shard in found["shards"] for name in shard["holders"]}
    return holders == {node.name for node in nodes} and all(
        shard["state"] in ("ok", "buffered") and len(shard["holders"]) == COPIES for shard in found["shards"]
    )
