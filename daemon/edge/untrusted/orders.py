"""Orders: the apps that an untrusted node is to run and serve, and the RPC methods that deliver them.

A trusted node offers a version and a digest. The untrusted node fetches the orders from it if they are newer and
differ from its own, so only the first of many offers moves any data.
"""

from __future__ import annotations

from dataclasses import field

from mesh.dataclass import dataclass
from mesh.link.priorities import Priority
from mesh.names import Role
from mesh.rpc.server import CallType, Method
from mesh.versioned import Codec, Limits
from scheduler.bundles.transfer import BUNDLES, BundlePiece, FetchBundle
from scheduler.manifest.manifest import DATABASE, DIRECT, Http
from scheduler.manifest.upgrades import add_stop
from scheduler.runtimes.messages import (
    ReplicaPlan,
    add_container_and_port,
    add_packages_and_timeout,
    add_volumes_and_uses,
)

ORDERS_BYTES_MAX = 16 * 1024 * 1024
PIECE_BYTES = 64 * 1024

S3_TUNNEL = "s3.app"
"""The kind of tunnel through which ordered replicas with `bucket` reach a trusted node."""

ORDERS = Codec(Limits(total_bytes_max=ORDERS_BYTES_MAX, items_max=100_000))
DELIVERY = Codec(Limits(total_bytes_max=PIECE_BYTES + 1024, text_bytes_max=64, bytes_max=PIECE_BYTES, items_max=8))


@dataclass(frozen=True, slots=True)
class PublicApp:
    """An app whose current release has `public: true`."""

    name: str
    domains: tuple[str, ...]  # all its exact host names, including those under wildcard suffixes


@ORDERS.message(
    "untrusted.orders",
    version=7,
    upgrades={
        1: lambda fields: [*fields, []],
        2: lambda fields: [list(map(add_stop, fields[0])), *fields[1:]],
        3: lambda fields: [*fields, []],
        4: lambda fields: [list(map(add_packages_and_timeout, fields[0])), *fields[1:], []],
        5: lambda fields: [list(map(add_volumes_and_uses, fields[0])), *fields[1:]],
        6: lambda fields: [list(map(add_container_and_port, fields[0])), *fields[1:]],
    },
    downgrades={
        2: lambda fields: [[plan[:-1] for plan in fields[0]], *fields[1:]],
        4: lambda fields: [[plan[:-2] for plan in fields[0]], *fields[1:-1]],
        5: lambda fields: [[plan[:-2] for plan in fields[0]], *fields[1:]],
        6: lambda fields: [[plan[:-3] for plan in fields[0]], *fields[1:]],
    },
)
@dataclass(frozen=True, slots=True)
class Orders:
    """The instructions sent to an untrusted node: the replicas to run, their secrets, and the public apps to serve.

    The node keeps them in memory only.
    """

    replicas: tuple[ReplicaPlan, ...] = ()
    secrets: tuple[tuple[str, bytes], ...] = field(default=(), repr=False)  # those that the replicas name
    public: tuple[PublicApp, ...] = ()
    suffixes: tuple[str, ...] = ()  # the mesh's wildcard suffixes
    private_replicas: tuple[str, ...] = ()  # replicas that the node's own ingress must not serve
    autoscaled: tuple[str, ...] = ()  # the public and ordered apps with `autoscale`
    failed: tuple[str, ...] = ()  # the ordered apps whose deploys have all failed
    http: tuple[tuple[str, Http], ...] = ()  # the public apps that set `sticky` or `http`

    def tunnels_database(self, plan: ReplicaPlan) -> bool:
        """Return whether a replica has a database that it reaches through a trusted node."""
        is_direct = any(value and name.startswith(DIRECT) and name in plan.secrets for name, value in self.secrets)
        return not is_direct and any(name.startswith(DATABASE) for name in plan.secrets)


@DELIVERY.message("untrusted.orders-version")
@dataclass(frozen=True, slots=True)
class OrdersVersion:
    """The version of an untrusted node's app assignments: the Raft log position that they reflect, and their digest."""

    epoch: int = 0
    index: int = 0
    digest: bytes = b""

    def is_newer_than(self, other: OrdersVersion) -> bool:
        return (self.epoch, self.index) > (other.epoch, other.index)


@DELIVERY.message("untrusted.orders-piece")
@dataclass(frozen=True, slots=True)
class OrdersPiece:
    content: bytes = field(repr=False)


OFFER_ORDERS = Method(
    "untrusted.offer-orders",
    OrdersVersion,
    OrdersVersion,
    DELIVERY,
    Role.TRUSTED,
    Priority.CONTROL,
    CallType.UNARY,
    allow_untrusted=True,
)
"""The response is the version that the untrusted node has afterwards."""

FETCH_ORDERS = Method(
    "untrusted.fetch-orders", OrdersVersion, OrdersPiece, DELIVERY, Role.MEMBER, Priority.BULK, CallType.STREAM
)
"""Answered once for each offer, and only to the node that it was made to."""

FETCH_BUNDLE = Method(
    "untrusted.fetch-bundle", FetchBundle, BundlePiece, BUNDLES, Role.MEMBER, Priority.BULK, CallType.STREAM
)
"""Answered only for the source of a replica that is assigned to the caller."""
