"""The URLs that a command prints when its node is on another machine."""

from __future__ import annotations

from argparse import Namespace

import pytest

from cli.commands.app_urls import loopback_warning, usable_urls

BY_NAME = "http://web.localhost:8080/"
ON_LOOPBACK = "http://127.0.0.1:8080/apps/web/"


@pytest.mark.parametrize(
    ("node", "others", "usable", "is_warned"),
    [
        ("https://box.example:6780", ["http://0.0.0.0:8080/apps/web/"], ["http://box.example:8080/apps/web/"], False),
        ("https://[2001:db8::1]", ["http://[::]:80/apps/web/"], ["http://[2001:db8::1]/apps/web/"], False),
        ("https://box.example", ["http://192.0.2.7:8080/apps/web/"], ["http://192.0.2.7:8080/apps/web/"], False),
        ("https://box.example", [ON_LOOPBACK], [], True),
        ("https://box.example", ["http://[::1]:8080/apps/web/"], [], True),
        ("https://box.example", ["http://shop.example:8080/", ON_LOOPBACK], ["http://shop.example:8080/"], True),
        ("https://box.example", ["https://shop.example/", ON_LOOPBACK], ["https://shop.example/"], False),
        ("https://box.example", ["http://gw:8080/apps/web/", ON_LOOPBACK], ["http://gw:8080/apps/web/"], False),
        ("https://localhost:6780", [ON_LOOPBACK], [BY_NAME, ON_LOOPBACK], False),
        (None, ["http://0.0.0.0:8080/apps/web/"], [BY_NAME, "http://0.0.0.0:8080/apps/web/"], False),
    ],
)
def test_only_urls_that_can_work_from_here_are_kept(node, others, usable, is_warned, monkeypatch):
    monkeypatch.delenv("FREECLOUD_NODE", raising=False)
    options, urls = Namespace(node=node), [BY_NAME, *others]
    assert usable_urls(options, urls) == usable
    assert ("--ingress 0.0.0.0:8080" in loopback_warning(options, urls)) == is_warned
