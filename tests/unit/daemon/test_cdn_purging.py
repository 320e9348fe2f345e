"""The purge queue, the requests that purge, and the checks of a CDN's settings."""

from __future__ import annotations

from dataclasses import replace
from math import inf

import pytest

from daemon.files.cdn.purge_queue import BATCH, EVERYTHING, GIVE_UP_S, RETRY_MAX_S, PurgeQueue
from daemon.files.cdn.senders import purge_at_cloudflare, purge_by_method, urls_of
from daemon.files.cdn.settings import Settings, check_cdn, decode, encode
from daemon.monitoring.export.sinks.base import Delivery
from mesh.errors import DamagedError, UsageError
from storage.s3.cors_rules import CorsRule
from tests.e2e.cloudflare import TOKEN, ZONE, cloudflare

DOWN = Delivery(retry=(0,), error="down")


def test_a_path_is_purged_again_if_it_changed_shortly_before_its_purge() -> None:
    queue = PurgeQueue(2)
    for now in (0, 1, 1.5):
        queue.add("a", now)
    assert (queue.pending, queue.take(1.9), queue.take(2)) == (1, [], ["a"])
    queue.settle(Delivery(), 2)
    assert not queue.has_changes_until(1)
    assert (queue.next_deadline(), queue.take(3.5)) == (3.5, ["a"])
    queue.add("a", 3.6)
    queue.settle(Delivery(), 3.7)
    assert queue.take(5.6) == ["a"]
    queue.settle(Delivery(), 5.6)
    assert (queue.purged, queue.pending, queue.next_deadline()) == (3, 0, inf)


def test_a_full_queue_counts_what_it_drops() -> None:
    queue = PurgeQueue(0, paths_max=50)
    assert sum(queue.add(str(number), 0) for number in range(60)) == 50
    assert queue.add("0", 0)
    assert (queue.dropped, len(queue.take(0)), queue.pending) == (10, BATCH, 50)


def test_retries_slow_down_and_end_after_an_hour() -> None:
    queue, times = PurgeQueue(0), []
    queue.add("a", 0)
    while queue.pending:
        times.append(queue.next_deadline())
        assert queue.take(times[-1]) == ["a"]
        queue.settle(DOWN, times[-1])
    assert times[:5] == [0, 1, 3, 7, 15]
    assert times[-1] - times[-2] == RETRY_MAX_S
    assert times[-2] < GIVE_UP_S <= times[-1]
    assert (queue.purged, queue.failed, queue.is_failing, queue.last_error) == (0, 1, True, "down")


def test_a_cdn_sets_the_pause_and_a_success_ends_the_failure() -> None:
    queue = PurgeQueue(0)
    for path in "abc":
        queue.add(path, 0)
    queue.take(0)
    queue.settle(replace(DOWN, rejected=1, retry_after_s=30), 0)
    assert (queue.take(29), queue.take(30)) == ([], ["a"])
    queue.settle(Delivery(), 30)
    assert (queue.purged, queue.retried, queue.failed, queue.is_failing) == (2, 1, 1, False)


def test_the_whole_bucket_is_a_batch_of_its_own() -> None:
    queue, batches = PurgeQueue(0), []
    for path in ("a", EVERYTHING, "b"):
        queue.add(path, 0)
    while batch := queue.take(0):
        batches.append(batch)
        queue.settle(Delivery(), 0)
    assert batches == [["a"], [EVERYTHING], ["b"]]


@pytest.mark.parametrize(
    ("path", "spellings"),
    [("", [""]), ("a/\u00e9 ?#%", ["a/%C3%A9%20%3F%23%25"]), ("a+(b)", ["a%2B%28b%29", "a+(b)"]), ("../a", [])],
)
def test_a_path_is_purged_in_each_usual_spelling(path: str, spellings: list[str]) -> None:
    assert urls_of("https://cdn.test/b", path) == [f"https://cdn.test/b/{each}" for each in spellings]


def test_cloudflare_gets_urls_a_host_or_a_prefix() -> None:
    with cloudflare() as double:
        for base, paths in (
            ("https://a.test", [f"({number})" for number in range(BATCH)]),
            ("https://a.test", [EVERYTHING]),
            ("https://a.test/b", [EVERYTHING]),
        ):
            assert purge_at_cloudflare(base, paths, zone=ZONE, token=TOKEN, api=double.api) == Delivery()
        assert len(double.purged.pop("files")) == 2 * BATCH
        assert double.purged == {"hosts": ["a.test"], "prefixes": ["a.test/b/"]}


def test_a_refusal_is_retried_and_explained_without_the_token() -> None:
    with cloudflare() as double:
        refused = purge_at_cloudflare("https://a.test", ["a"], zone=ZONE, token="a-wrong-token", api=double.api)
        assert (refused.retry, refused.error.partition(" returned ")[2]) == (
            (0,),
            "401 Unauthorized: Authentication error: ***",
        )
        double.is_throttling = True
        assert purge_at_cloudflare("https://a.test", ["a"], zone=ZONE, token=TOKEN, api=double.api).retry_after_s == 1
        unknown = purge_by_method(double.api, ["a", "b"])  # this server does not know the method
        assert unknown.retry == (0, 1)
        assert "configure it to accept PURGE" in unknown.error


def test_settings_are_normalized_and_survive_storage() -> None:
    urls = ["HTTPS://CDN.Example.com.:443/", "http://[::1]:6081/b/", "https://b\u00fccher.example"]
    cdn = check_cdn(urls, ["203.0.113.7", "2001:db8::1/32"], ZONE.upper(), f" Bearer {TOKEN}\n", "")
    assert cdn.urls == ("https://cdn.example.com", "http://[::1]:6081/b", "https://xn--bcher-kva.example")
    assert cdn.addresses == ("203.0.113.7/32", "2001:db8::/32")
    settings = Settings("b", "id", is_public=True, cors=(CorsRule(("*",), ("GET",), max_age_s=0),), cdn=cdn)
    assert decode(encode(settings)) == settings
    assert settings.hosts() == ["cdn.example.com", "xn--bcher-kva.example"]
    assert TOKEN not in repr(settings)
    with pytest.raises(DamagedError):
        decode(b"{}")


@pytest.mark.parametrize(
    ("url", "address", "zone", "token", "why"),
    [
        ("cdn.example.com", "::1", "", "", "must start with http"),
        ("https://a:99999", "::1", "", "", "cannot be parsed"),
        ("https://user:secret@a", "::1", "", "", "user name"),
        ("https://a/?b", "::1", "", "", "query"),
        ("https://a/../b", "::1", "", "", "its path"),
        ("https://a", "example.com", "", "", "invalid CDN address"),
        ("https://a", "0.0.0.0/0", "", "", "wider than"),
        ("https://a", "::1", "example.com", "secret", "zone ID"),
        ("https://a", "::1", ZONE, "secret\nmore", "one word"),
        ("https://a", "::1", ZONE, "", "it is empty"),
    ],
)
def test_invalid_settings_are_refused(url: str, address: str, zone: str, token: str, why: str) -> None:
    with pytest.raises(UsageError, match=why) as raised:
        check_cdn([url], [address], zone, token, "")
    assert "secret" not in str(raised.value)
