"""TLS client contexts for outside HTTPS services, which accept the certificates that curl does.

Python's default context enforces the profile of RFC 5280. That rejects many private authorities that
browsers and curl accept, such as one made by `openssl req -x509`, which has no key usage extension.
Signatures, dates and host names are always verified.
"""

from __future__ import annotations

import ssl
from functools import cache


def client_context(ca_pem: str = "") -> ssl.SSLContext:
    """Build a context that trusts the certificates in `ca_pem`, or the system's if it is empty.

    Raises:
        ssl.SSLError, ValueError, TypeError: `ca_pem` is not in PEM format.
    """
    return with_common_rules(ssl.create_default_context(cadata=ca_pem or None))


@cache
def system_context() -> ssl.SSLContext:
    """Return a shared context that trusts the system's certificates, or certifi's on a system that has none."""
    context = client_context()
    if context.cert_store_stats()["x509_ca"]:
        return context
    import httpx

    return with_common_rules(httpx.create_ssl_context())


def with_common_rules(context: ssl.SSLContext) -> ssl.SSLContext:
    """Drop the strict profile, and let a trusted intermediate certificate end a chain, as curl does."""
    context.verify_flags = context.verify_flags & ~ssl.VERIFY_X509_STRICT | ssl.VERIFY_X509_PARTIAL_CHAIN
    return context
