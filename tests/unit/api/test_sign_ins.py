"""Lifetimes and bounds of sign-in codes, nonces and access tokens."""

import pytest

from consensus.ledger.records import ApiToken
from daemon.dashboard.browser_keys import browser_name
from daemon.web import sign_ins as limits
from daemon.web.sign_ins import SignIns, Temporary
from mesh.errors import ExhaustedError, RefusedError


def test_a_code_works_once_within_a_minute():
    sign_ins = SignIns()
    used, late = sign_ins.create_code(("read",), 100), sign_ins.create_code(("admin",), 100)
    assert sign_ins.redeem_code(used, 159.9) == ("read",)
    for code, now, reason in ((used, 159.9, "already used"), (late, 160, "has expired"), ("other", 160, "not valid")):
        with pytest.raises(RefusedError, match=reason) as refused:
            sign_ins.redeem_code(code, now)
        assert "freecloud dashboard" in refused.value.hint


def test_unused_codes_are_bounded_until_they_expire():
    sign_ins = SignIns()
    for _ in range(limits.CODES_MAX):
        sign_ins.create_code(("read",), 0)
    with pytest.raises(ExhaustedError):
        sign_ins.create_code(("read",), 59)
    assert sign_ins.redeem_code(sign_ins.create_code(("data",), 60), 60) == ("data",)


def test_a_nonce_is_valid_for_a_minute_at_its_own_node():
    sign_ins = SignIns()
    nonce = sign_ins.create_nonce(100)
    sign_ins.check_nonce(nonce, 159)
    extended = nonce.replace("160.", "999.", 1)
    for checker, text, now in ((sign_ins, nonce, 160), (SignIns(), nonce, 100), (sign_ins, extended, 100)):
        with pytest.raises(RefusedError):
            checker.check_nonce(text, now)


def test_an_access_token_lasts_for_15_minutes_and_names_its_own_record():
    sign_ins = SignIns()
    token = sign_ins.create_access_token("browser-1", 0)
    sign_ins.create_access_token("browser-2", 0)
    assert sign_ins.record_id_of(token, 899) == "browser-1"
    assert sign_ins.record_id_of(token, 900) is None
    assert sign_ins.record_id_of(token.replace("browser-1", "browser-2"), 1) is None


def test_a_browsers_access_tokens_are_bounded_without_affecting_others():
    sign_ins = SignIns()
    other = sign_ins.create_access_token("browser-2", 0)
    tokens = [sign_ins.create_access_token("browser-1", 0, str(n)) for n in range(limits.ACCESS_TOKENS_MAX)]
    with pytest.raises(ExhaustedError):
        sign_ins.create_access_token("browser-1", 59, "new")
    sign_ins.create_access_token("browser-1", 60, "new")
    assert [sign_ins.record_id_of(token, 60) for token in (*tokens[:2], other)] == [None, "browser-1", "browser-2"]


def test_the_oldest_temporary_sign_in_gives_way():
    sign_ins = SignIns()
    for number in range(limits.TEMPORARY_MAX + 1):
        sign_ins.add_temporary(Temporary(ApiToken(f"browser-{number}", "", b"", (), 0, 1), may_store=True))
    assert len(sign_ins.temporary) == limits.TEMPORARY_MAX
    assert "browser-0" not in sign_ins.temporary


@pytest.mark.parametrize(
    ("user_agent", "name"),
    [
        ("Mozilla/5.0 (Windows NT 10.0; Win64; x64) Chrome/140.0 Safari/537.36 Edg/140.0", "Edge on Windows"),
        ("Mozilla/5.0 (Linux; Android 10; K) Chrome/140.0 Mobile Safari/537.36", "Chrome on Android"),
        ("Mozilla/5.0 (iPhone; CPU iPhone OS 18_0 like Mac OS X) Version/18.0 Safari/604.1", "Safari on iPhone"),
        ("Mozilla/5.0 (Macintosh; Intel Mac OS X 14.7; rv:140.0) Gecko/20100101 Firefox/140.0", "Firefox on macOS"),
        ("<b>\x1b[2J", "Browser"),
    ],
)
def test_a_browser_gets_a_readable_name(user_agent, name):
    assert browser_name(user_agent) == name
