"""The alert rules for HTTPS certificates. No I/O.

A name that never had a certificate gets no alert: nothing has stopped working, and `domains list` gives the cause.
"""

from __future__ import annotations

from collections.abc import Mapping

from consensus.ledger.features.domains import Order
from daemon.apps.domains.renewal import HOUR_MS, Issued, cure
from daemon.base.clock import when
from daemon.monitoring.alerts.findings import (
    CERTIFICATE_EXPIRING,
    CERTIFICATE_FAILED,
    CRITICAL,
    PATIENT,
    WARNING,
    Finding,
    Observation,
)

EXPIRING_MS = 7 * 24 * HOUR_MS
"""A certificate is about to expire within this time, or within a sixth of its lifetime if that is shorter."""

ALERTS_MAX, WARNINGS_MAX = 20, 3
"""One cause usually affects all names, which must not use up the mesh's open alerts or fill `status`."""

SEE = "see `freecloud domains list`"


def certificate_problems(
    now_ms: int, issued: Mapping[str, Issued], orders: Mapping[str, Order], directory: str
) -> list[Finding]:
    """Find the certificates that should have been renewed, the first to expire first.

    Args:
        issued: The certificates that the mesh serves.
        directory: Of the certificate authority in use.
    """
    by_expiry = sorted(issued.items(), key=lambda item: (item[1].not_after_ms, item[0]))
    due = [(name, each) for name, each in by_expiry if now_ms >= each.renew_ms or each.directory != directory]
    return [found for name, each in due if (found := _problem(now_ms, name, each, orders.get(name)))]


def _problem(now_ms: int, name: str, certificate: Issued, order: Order | None) -> Finding | None:
    lifetime_ms, left_ms = certificate.not_after_ms - certificate.not_before_ms, certificate.not_after_ms - now_ms
    if order is not None and order.problem:
        cause, hint = f"cannot be renewed: {order.detail}", f"{cure(order)}; {SEE}"
    elif now_ms > certificate.renew_ms + lifetime_ms // 90:  # a day, for the usual 90 days
        cause, hint = f"has been due for renewal since {when(certificate.renew_ms)}", SEE
    else:
        return None
    expiry = f"{'expires' if left_ms > 0 else 'expired'} at {when(certificate.not_after_ms)}"
    summary = f"the certificate for {name} {expiry}, and {cause}"
    if left_ms < min(EXPIRING_MS, lifetime_ms // 6):
        return Finding(CERTIFICATE_EXPIRING, name, CRITICAL, summary, hint, PATIENT)
    return Finding(CERTIFICATE_FAILED, name, WARNING, summary, hint, 2 * PATIENT)  # time for three attempts


def check_certificates(seen: Observation, problems: list[Finding]) -> None:
    """Report the problems. An alert stays open when a critical one follows it, until the certificate is renewed."""
    for found in problems[:ALERTS_MAX]:
        seen.add(found)
    seen.unsure.update(
        (code, found.subject) for found in problems for code in (CERTIFICATE_FAILED, CERTIFICATE_EXPIRING)
    )


def certificate_warnings(problems: list[Finding]) -> list[str]:
    warnings = [*map(str, problems[:WARNINGS_MAX])]
    if len(problems) > WARNINGS_MAX:
        warnings.append(f"more certificates that are not renewed: {len(problems) - WARNINGS_MAX}; {SEE}")
    return warnings
