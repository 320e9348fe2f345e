"""Decides whether a visitor is inside, and so may reach apps that are not public. No I/O.

A proxy or tunnel on a private address makes all of its visitors look inside. A request that shows signs of a proxy is
therefore outside, unless the proxy is trusted and names an inside visitor.
"""

from __future__ import annotations

from functools import lru_cache
from time import monotonic
from typing import Protocol, runtime_checkable

from mesh.http.messages import Endpoints, RequestHead, Via, tokens_of
from mesh.http.proxies import THIS_MACHINE, Address, Network, is_within, plain_address
from mesh.http.visitors import HOPS_MAX, hop_address, is_private

FORWARDING_PREFIXES = (b"x-forwarded", b"x-original-forwarded-")
FORWARDING_HEADERS = frozenset(
    (
        *(b"forwarded", b"via", b"cdn-loop", b"x-real-ip", b"x-client-ip", b"x-cluster-client-ip", b"true-client-ip"),
        *(b"cf-connecting-ip", b"fastly-client-ip", b"fly-client-ip", b"x-envoy-external-address"),
        b"tailscale-funnel-request",
    )
)
"""Headers that proxies, CDNs and tunnels add, and that browsers do not send."""

CLIENT_HEADERS = frozenset((b"x-real-ip", b"x-client-ip", b"true-client-ip", b"cf-connecting-ip", b"fly-client-ip"))
"""Headers in which a proxy names its client."""

HTTP_PORT = 80


@runtime_checkable
class ProxyOverrides(Protocol):
    """A set of inside addresses that knows where a range of trusted proxies also has the owner's devices."""

    def overrides_proxy(self, address: Address, /) -> bool: ...


class InsideRule:
    """Tells inside visitors from outside ones.

    Args:
        networks: The addresses of inside visitors.
        setting: The node's inside addresses, if `networks` are those of an app's `http.allow`.
    """

    def __init__(self, networks: tuple[Network, ...], setting: tuple[Network, ...] = ()) -> None:
        self._overrides = [each for each in setting or networks if isinstance(each, ProxyOverrides)]
        self._cached = lru_cache(maxsize=256)(lambda address, second: bool(address) and is_within(address, networks))

    def _has(self, address: str) -> bool:
        return self._cached(address, int(monotonic()))  # the networks follow the machine's routes

    def admits(self, request: RequestHead, endpoints: Endpoints) -> bool:
        """Check whether a request's visitor is inside. `endpoints` must come from `visitor_endpoints`."""
        if endpoints.via not in (None, Via.PROXY) or endpoints.client is None:
            return False  # an untrusted node or a provider's edge could claim any address
        if not endpoints.visitor:
            return self._has(endpoints.client[0]) and (endpoints.is_app or not self._is_relayed(request, endpoints))
        # Entries before the visitor's show that it is itself a proxy, which nobody declared.
        hops = tokens_of(request.headers, b"x-forwarded-for")
        earlier = hops[: -len(endpoints.forwarded_for)]
        is_near = len(hops) <= HOPS_MAX and all(self._has(hop_address(hop)) for hop in earlier)
        # A proxy that sets only one of these headers passes on whatever X-Forwarded-For its client has sent.
        named = (hop_address(value) for name, value in request.headers if name in CLIENT_HEADERS)
        is_confirmed = all(self._has(each) or (each and each in map(hop_address, hops)) for each in named)
        return is_near and is_confirmed and self._has(endpoints.visitor)

    def _is_relayed(self, request: RequestHead, endpoints: Endpoints) -> bool:
        """Check whether the peer of a request that names no visitor is a proxy or a tunnel."""
        if any(name in FORWARDING_HEADERS or name.startswith(FORWARDING_PREFIXES) for name, _ in request.headers):
            return True
        if request.http_1_0 and request.header(b"connection") == b"close":  # as nginx forwards by default
            return True
        assert endpoints.client is not None
        peer = endpoints.client[0]
        is_proxy = endpoints.is_proxy and not any(each.overrides_proxy(plain_address(peer)) for each in self._overrides)
        return _is_relay(peer, request.host, endpoints.server or ("", 0), is_proxy)


@lru_cache(maxsize=256)
def _is_relay(peer: str, host: bytes, server: tuple[str, int], is_proxy: bool) -> bool:
    """Check whether a peer that asks this listener for this host cannot be the visitor itself."""
    address, port = server
    if is_proxy:  # the owner shares the address of a local proxy, but opens NAME.localhost at the ingress's own port
        endings = (b".localhost:%d" % port, b".localhost") if port == HTTP_PORT else (b".localhost:%d" % port,)
        return not (str(plain_address(peer)) in THIS_MACHINE and host.lower().endswith(endings))
    asked = hop_address(host)
    is_elsewhere = bool(asked) and not is_private(asked) and asked != hop_address(address.encode())
    return is_elsewhere and is_private(peer)  # a tunnel or a NAT leads here from that public address
