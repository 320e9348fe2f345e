"""What an owner sets under `[limits]` reaches the part that it is meant for."""

from __future__ import annotations

import pytest

from daemon.limits import LIMITS, NodeLimits, limits_of
from daemon.serving_limits import for_ingress
from mesh.errors import UsageError
from scheduler.ingress.ingress import IngressConfig


def test_an_owner_who_sets_nothing_has_the_defaults_of_the_parts() -> None:
    assert for_ingress(NodeLimits()) == IngressConfig()


@pytest.mark.parametrize("name", [name for name in LIMITS if name.startswith(("http_", "websocket_", "ingress_"))])
def test_a_setting_reaches_the_ingress(name: str) -> None:
    assert for_ingress(limits_of({name: getattr(NodeLimits(), name) + 1})) != IngressConfig()


def test_a_request_line_cannot_be_allowed_to_be_longer_than_its_head() -> None:
    with pytest.raises(UsageError, match="http_head_kib"):
        limits_of({"http_head_kib": 4})
