"""The keeper's polls of a sleeping node's log, and the environment of its child process."""

from __future__ import annotations

import pytest

from daemon.base.children import environment_of
from daemon.edge.sleep import WAKE_LINE
from daemon.providers.keeper.log_watch import BACKOFF_S_MAX, OFFLINE_S_MAX, POLL_S, Watch
from mesh.errors import ExhaustedError, FreecloudError, UnavailableError
from scheduler.providers.adapter import LogLine

NOW_MS = 1_800_000_000_000


def fail_with(error: FreecloudError):
    def fail(*arguments: object):
        raise error

    return fail


@pytest.mark.parametrize("skew_ms", [-3_600_000, 0, 3_600_000])
def test_only_a_new_line_wakes_whatever_the_providers_clock_says(skew_ms: int) -> None:
    watch, woken, log = Watch({}, NOW_MS), [], [LogLine(NOW_MS + skew_ms - 5, WAKE_LINE)]

    def poll() -> int:
        assert watch.poll(lambda node, since_ms: [one for one in log if one.at_ms >= since_ms], woken.append) == POLL_S
        return len(woken)

    assert (poll(), poll()) == (0, 0)
    log.append(LogLine(NOW_MS + skew_ms + 1, "starting"))
    assert poll() == 0
    log.append(LogLine(NOW_MS + skew_ms + 2, f"12:00 {WAKE_LINE}"))
    assert (poll(), poll()) == (1, 1)


def test_a_line_counts_again_if_the_wake_failed() -> None:
    watch, woken, log = Watch({}, NOW_MS), [], [LogLine(NOW_MS, WAKE_LINE)]
    watch.poll(lambda *_: [], woken.append)
    watch.poll(lambda *_: log, fail_with(UnavailableError("busy")))
    watch.poll(lambda *_: log, woken.append)
    assert len(woken) == 1


@pytest.mark.parametrize(("kind", "limit_s"), [(ExhaustedError, BACKOFF_S_MAX), (UnavailableError, OFFLINE_S_MAX)])
def test_errors_slow_the_polls_until_one_works(kind: type[FreecloudError], limit_s: float) -> None:
    watch = Watch({}, NOW_MS)
    pauses = [watch.poll(fail_with(kind("no")), print) for _ in range(8)]
    assert (pauses[:2], pauses[-1], watch.trouble) == ([20, 40], limit_s, "no")
    assert (watch.poll(lambda *_: [], print), watch.trouble) == (POLL_S, "")


def test_the_child_gets_urls_proxies_and_certificates_but_no_secrets() -> None:
    names = "FREECLOUD_FLY_API FREECLOUD_VERCEL_OAUTH FREECLOUD_RAILWAY_CLIENT_ID https_proxy NO_PROXY SSL_CERT_FILE"
    passed = dict.fromkeys(names.split(), "x")
    secret = dict.fromkeys(("FREECLOUD_VAULT_PASSPHRASE", "FREECLOUD_PASSPHRASE", "FREECLOUD_TOKEN", "AWS_KEY"), "x")
    assert environment_of(passed | secret) == passed
