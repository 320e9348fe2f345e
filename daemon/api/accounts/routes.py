"""Declares the routes that manage users, sign them in, and let them manage their own account."""

from __future__ import annotations

from functools import partial

from daemon.api.access.tokens import KEEP
from daemon.api.operations import LazyHandler, Operation
from daemon.documents.accounts import BrowserSignedIn, OwnAccount, SignedIn, TotpKey, UserChanged, UserLink, Users
from daemon.documents.credentials import TokenRevoked
from daemon.web.auth import ANONYMOUS
from daemon.web.validation import schema

SIGN_IN = "/v1/sign-in"

_LOGIN = dict.fromkeys(("name", "password", "code", "device"), "string")
LOGIN = schema(("name", "password"), **_LOGIN, client="string", label="string")
BROWSER_LOGIN = schema(("name", "password", "public_key", "origin"), **_LOGIN, public_key="string", origin="string")
FIRST_PASSWORD = schema(("link", "password"), link="string", password="string")
NEW_USER = schema(("name",), name="string", scope="string", app="string", apps="string[]")
NEW_PASSWORD = schema(("password", "new_password"), password="string", new_password="string")
TOTP_ON = schema(("password", "key", "code"), password="string", key="string", code="string")
TOTP_OFF = schema(("password",), password="string")

_users = partial(LazyHandler, "daemon.api.accounts.users")
_sign_in = partial(LazyHandler, "daemon.api.accounts.sign_in")
_own = partial(LazyHandler, "daemon.api.accounts.own_account")

OPERATIONS = (
    Operation("GET", "/v1/users", "admin", "List users", _users("list_users"), Users),
    Operation(
        "POST",
        "/v1/users",
        "admin",
        "Add a user, and get the link that sets the password",
        _users("add_user"),
        UserLink,
        NEW_USER,
        adds=True,
    ),
    Operation(
        "DELETE",
        "/v1/users/{name}",
        "admin",
        "Remove a user, with all sessions, tokens, S3 keys and share links",
        _users("remove_user"),
        UserChanged,
        query=KEEP,
    ),
    Operation(
        "POST",
        "/v1/users/{name}/reset",
        "admin",
        "Drop a user's password, authenticator, sessions and tokens, and get a new link",
        _users("reset_user"),
        UserLink,
        query=KEEP,
    ),
    Operation("POST", SIGN_IN, ANONYMOUS, "Sign in with a name and a password", _sign_in("sign_in"), SignedIn, LOGIN),
    Operation(
        "POST",
        SIGN_IN + "/browser",
        ANONYMOUS,
        "Register a browser's key with a name and a password",
        LazyHandler("daemon.dashboard.account_sign_in", "sign_browser_in"),
        BrowserSignedIn,
        BROWSER_LOGIN,
    ),
    Operation(
        "POST",
        SIGN_IN + "/password",
        ANONYMOUS,
        "Choose a password with the code of a user's link",
        _sign_in("choose_password"),
        UserChanged,
        FIRST_PASSWORD,
    ),
    Operation("POST", "/v1/sign-out", "read", "End the caller's session", _own("sign_out"), TokenRevoked),
    Operation("GET", "/v1/account", "read", "Show the caller's account and sessions", _own("show"), OwnAccount),
    Operation(
        "DELETE",
        "/v1/account/sessions/{id}",
        "read",
        "End one of the caller's sessions or tokens",
        _own("end_session"),
        TokenRevoked,
        query=KEEP,
    ),
    Operation(
        "POST",
        "/v1/account/password",
        "read",
        "Change the caller's password, and end the other sessions",
        _own("change_password"),
        UserChanged,
        NEW_PASSWORD,
    ),
    Operation("GET", "/v1/account/totp-key", "read", "Generate an authenticator key", _own("new_totp_key"), TotpKey),
    Operation(
        "POST",
        "/v1/account/totp",
        "read",
        "Require codes from an authenticator app",
        _own("enable_totp"),
        UserChanged,
        TOTP_ON,
    ),
    Operation(
        "POST",
        "/v1/account/totp/remove",
        "read",
        "Stop requiring codes",
        _own("disable_totp"),
        UserChanged,
        TOTP_OFF,
    ),
)
