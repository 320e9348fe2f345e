"""Synapse: the mark is an upload, which a state event in a room refers to."""

from __future__ import annotations

from contextlib import contextmanager

API = "/_matrix/client/v3"
ROOM, EVENT = "marks", "com.example.mark"
"""All marks share a room, because Synapse lets a user create only about one a minute."""


def sign_in(http, user, password):
    identifier = {"type": "m.id.user", "user": user}
    return http.post(f"{API}/login", json={"type": "m.login.password", "identifier": identifier, "password": password})


@contextmanager
def session(login):
    """Yield a signed-in client and the server's name."""
    with login.http() as http:
        account = sign_in(http, login.user, login.password).raise_for_status().json()
        http.headers["Authorization"] = f"Bearer {account['access_token']}"
        yield http, account["user_id"].partition(":")[2]
        http.post(f"{API}/logout").raise_for_status()


def find_room(http, server):
    return http.get(f"{API}/directory/room/%23{ROOM}:{server}")


def write(login, mark):
    with session(login) as (http, server):
        if (found := find_room(http, server)).status_code == 404:
            found = http.post(f"{API}/createRoom", json={"room_alias_name": ROOM})
        room = found.raise_for_status().json()["room_id"]
        upload = http.post("/_matrix/media/v3/upload", content=mark, headers={"Content-Type": "text/plain"})
        message = {"body": mark, "url": upload.raise_for_status().json()["content_uri"]}
        http.put(f"{API}/rooms/{room}/state/{EVENT}/{mark}", json=message).raise_for_status()


def read(login, mark):
    with session(login) as (http, server):
        room = find_room(http, server).raise_for_status().json()["room_id"]
        message = http.get(f"{API}/rooms/{room}/state/{EVENT}/{mark}").raise_for_status().json()
        assert message["body"] == mark
        upload = http.get(f"/_matrix/client/v1/media/download/{message['url'].removeprefix('mxc://')}")
        assert upload.raise_for_status().text == mark


def check_safe(login):
    with session(login) as (http, server):
        user = f"@{login.user}:{server}"
        assert http.get(f"/_synapse/admin/v1/users/{user}/admin").raise_for_status().json() == {"admin": True}
    with login.http() as http:
        assert http.get("/.well-known/matrix/client").json()["m.homeserver"]["base_url"] == f"{login.url}/"
        assert sign_in(http, login.user, "wrong").status_code == 403
        for path in (f"{API}/sync", f"{API}/publicRooms", f"{API}/profile/{user}", "/_synapse/admin/v2/users"):
            assert http.get(path).status_code == 401, path
        form = {"username": "stranger", "password": "Str4nger!", "auth": {"type": "m.login.dummy"}}
        for kind in ("user", "guest"):
            assert http.post(f"{API}/register", params={"kind": kind}, json=form).status_code == 403, kind
        assert http.get("/_matrix/federation/v1/version").status_code == 404
