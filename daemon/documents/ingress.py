"""Statistics of the requests that a node forwards to apps."""

from __future__ import annotations

from typing import Literal, NotRequired, TypedDict

RequestEnd = Literal[
    "served",
    "upgraded",
    "no-app",
    "no-replica",
    "busy",
    "unreachable",
    "no-answer",
    "timed-out",
    "bad-answer",
    "broken",
    "client-gone",
    "refused",
    "denied",
    "no-password",
    "withheld",
    "cut",
]


class Target(TypedDict):
    """A replica that this node forwards requests to."""

    id: str  # Replica id
    app: str  # App name
    node: str  # Name of the replica's node
    latency_ms: float  # Recent time to the start of a response
    in_flight: int  # Requests in progress
    failures: int  # Consecutive failures


class ReplicaScore(TypedDict):
    """The cost of sending a request from this node to a replica. Replicas with lower scores get more requests."""

    id: str  # Replica id
    node: str  # Name of the replica's node
    zone: str  # Zone of that node; may be empty
    score: float  # (in_flight + 1) x latency_ms / 20 x distance_factor x zone_factor x pressure_factor; at least 1
    in_flight: int  # Requests in progress from this node
    latency_ms: float  # Recent time to the start of a response; at least 20
    distance_factor: float  # 1 on this node; elsewhere 1.5 to 3, from the round trip
    zone_factor: float  # 1.5 if this node has a zone and the replica is outside it; otherwise 1
    pressure_factor: float  # 1 to 3, from the CPU or the memory use; a million if its node's disk is full
    cpu_percent: int | None  # Use of `resources.cpu`, rounded down to a coarse step; null if low or not reported
    memory_percent: int | None  # Use of `resources.memory`, likewise
    failures: int  # Consecutive failures
    avoided: bool  # Whether it is asked only as a last resort, because it has just failed or its node may be down


class FailedRequest(TypedDict):
    """A request that failed in the ingress or in the app. Its path and body are left out."""

    at: str  # Arrival time (ISO 8601, UTC)
    app: str | None  # App name; null if none matched
    method: str  # HTTP method
    request_id: str | None  # The client's X-Request-Id; null if it sent none
    replica: str | None  # Last replica tried; null if there was none
    node: str | None  # Name of that replica's node; null if there was none
    end: RequestEnd  # How the request ended for the client
    status: int | None  # HTTP status sent to the client; null if none was sent
    sent_bytes: int  # Bytes of the response body that were sent
    tries: int  # Number of replicas tried, including failed connections
    retries: int  # Number of times it was resent after it had reached a replica
    duration_ms: float  # Time from its first byte to its end
    detail: str  # Further details; may be empty


class LoggedRequest(TypedDict):
    """A request to an app. Its query, headers and body are not recorded."""

    at: str  # Arrival time (ISO 8601, UTC)
    client: str | None  # The visitor's IP address, as a trusted proxy or a gateway names it; null if there is none
    method: str  # HTTP method
    path: str  # The first 200 bytes of the path, percent-encoded beyond ASCII
    status: int | None  # HTTP status sent to the client; null if none was sent
    sent_bytes: int  # Bytes of the response body that were sent
    duration_ms: float  # Time from its first byte to its end
    end: RequestEnd  # How the request ended for the client
    replica: str | None  # Last replica tried; null if there was none
    request_id: str | None  # The client's X-Request-Id; null if it sent none


class RequestLine(TypedDict):
    """One line of an app's request log: a request, or a warning."""

    node: str  # Name of the node whose ingress received the request, or that the warning is about
    request: NotRequired[LoggedRequest]  # The request
    warning: NotRequired[str]  # Why requests of that node are missing


class RedirectLoop(TypedDict):
    """A client that got a redirect for one path again and again, as behind a proxy that hides HTTPS from the node."""

    app: str  # App name
    peer: str | None  # The IP address that the requests came from; null if it is a trusted proxy
    at: str  # Time of the last of them (ISO 8601, UTC)


class Keepalived(TypedDict):
    """The keepalived configuration of this node for a floating address, and the state of that address."""

    address: str  # The floating IPv4 address
    interface: str  # This machine's interface on its network
    health_url: str  # The URL that keepalived checks
    text: str  # Content for /etc/keepalived/keepalived.conf
    holders: list[str]  # Names of the responding nodes whose machines have the address now; normally one
    warnings: list[str]  # What would keep the address from working, one sentence each


class Ingress(TypedDict):
    """This node's ingress statistics since the daemon started."""

    address: str  # HOST:PORT of the ingress
    requests: int  # Completed requests
    in_flight: int  # Requests in progress
    retries: int  # Requests resent to another replica after they had reached one
    connect_failures: int  # Failed connections to replicas
    sent_bytes: int  # Total size of the response bodies sent
    ends: dict[RequestEnd, int]  # Number of requests by outcome
    targets: list[Target]  # Replicas that this node forwards to
    failed: list[FailedRequest]  # Most recent failed requests, oldest first
    redirect_loops: list[RedirectLoop]  # Those of the last 15 minutes
