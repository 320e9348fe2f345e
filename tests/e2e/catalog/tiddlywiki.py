"""Stores a mark as a tiddler."""

from __future__ import annotations

TIDDLERS = "/recipes/default/tiddlers"
HEADERS = {"X-Requested-With": "TiddlyWiki"}


def write(login, mark):
    with login.http(auth=(login.user, login.password), headers=HEADERS) as http:
        http.put(f"{TIDDLERS}/{mark}", json={"title": mark, "text": mark}).raise_for_status()


def read(login, mark):
    with login.http(auth=(login.user, login.password)) as http:
        assert http.get(f"{TIDDLERS}/{mark}").raise_for_status().json()["text"] == mark


def check_safe(login):
    for auth in (None, (login.user, "wrong"), (login.user, "")):
        with login.http(auth=auth, headers=HEADERS) as http:
            for path in ("/", "/status", f"{TIDDLERS}.json"):
                assert http.get(path).status_code == 401, path
            assert http.put(f"{TIDDLERS}/stranger", json={"title": "stranger"}).status_code == 401
