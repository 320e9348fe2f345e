"""The groups of the index as seen from outside: a bucket in each, who leads them, whether they sleep."""

from __future__ import annotations

import io
import itertools
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from consensus.groups import SLOTS
from daemon.documents.files import GroupState
from storage.index.indexes import slot_of
from tests.e2e.cluster import Cluster, Daemon, wait_until


def bucket_in(slot: int) -> str:
    """A name that falls into this group."""
    return next(name for number in itertools.count() if slot_of(name := f"bucket-{number}") == slot)


BUCKETS = {slot: bucket_in(slot) for slot in SLOTS}


def put(node: Daemon, bucket: str, key: str, content: bytes) -> None:
    node.client.send_file("PUT", f"/v1/buckets/{bucket}/{key}", io.BytesIO(content))


def get(node: Daemon, bucket: str, key: str) -> bytes:
    return b"".join(node.client.content("GET", f"/v1/buckets/{bucket}/{key}"))


def found_all(node: Daemon) -> None:
    """A bucket in each group, whose object `name` is its name. This node leads all in which it votes, then."""
    for bucket in BUCKETS.values():
        node.client.call("PUT", f"/v1/buckets/{bucket}")
        put(node, bucket, "name", bucket.encode())


def groups_of(node: Daemon) -> list[GroupState]:
    """To ask for it wakes none of them."""
    groups: list[GroupState] = node.client.get("/v1/groups")["groups"]
    return groups


def are_at_rest(nodes: Iterable[Daemon], count: int = len(SLOTS)) -> bool:
    """Whether so many groups are where they belong, and asleep and equally far on all these nodes."""
    told = [groups_of(node) for node in nodes]
    indexes = {tuple(group["index"] for group in groups) for groups in told}
    is_calm = all(group["asleep"] and not group["moving"] for groups in told for group in groups)
    return is_calm and len(indexes) == 1 and len(told[0]) == count


def led_by(nodes: Iterable[Daemon]) -> dict[int, Daemon]:
    """The groups that one of these says to lead itself."""
    return {group["group"]: node for node in nodes for group in groups_of(node) if group["leader"] == node.name}


def leader_of_bucket(mesh: Cluster, bucket: str) -> Daemon:
    living = [node for node in mesh.nodes if node.pid is not None]
    return wait_until("a leader of the bucket's group", lambda: led_by(living).get(slot_of(bucket)))


def open_indexes(node: Daemon) -> list[str]:
    """The files of groups that its daemon has open."""
    found = []
    for descriptor in Path(f"/proc/{node.pid}/fd").iterdir():
        with suppress(FileNotFoundError):  # closed since
            found.append(str(descriptor.readlink()))
    return sorted(path for path in found if "/parts/files." in path)
