"""Stores a mark as a budget file. The server does not look into these files, so any bytes will do."""

from __future__ import annotations

from contextlib import contextmanager


def sign_in(http, password):
    return http.post("/account/login", json={"loginMethod": "password", "password": password})


@contextmanager
def session(login):
    with login.http() as http:
        http.headers["X-Actual-Token"] = sign_in(http, login.password).raise_for_status().json()["data"]["token"]
        yield http


def write(login, mark):
    headers = {"Content-Type": "application/encrypted-file", "X-Actual-Format": "2"}
    headers |= {"X-Actual-File-Id": mark, "X-Actual-Name": mark}
    with session(login) as http:
        http.post("/sync/upload-user-file", content=mark, headers=headers).raise_for_status()


def read(login, mark):
    with session(login) as http:
        assert http.get("/sync/download-user-file", headers={"X-Actual-File-Id": mark}).raise_for_status().text == mark


def check_safe(login):
    """Actual refuses all sign-ins from an address after five failures, and this causes two. A restart forgets them."""
    with login.http() as http:
        assert http.get("/account/needs-bootstrap").json()["data"]["bootstrapped"] is True
        assert http.post("/account/bootstrap", json={"password": "stranger"}).json()["reason"] == "already-bootstrapped"
        assert sign_in(http, "stranger").json()["reason"] == "invalid-password"
        for headers in ({}, {"X-Actual-Token": "wrong"}):
            assert http.get("/sync/list-user-files", headers=headers).status_code == 401
