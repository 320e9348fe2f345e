"""Synapse: the mark is an upload, which a message in a room refers to."""

from __future__ import annotations

from contextlib import contextmanager

API = "/_matrix/client/v3"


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


def write(login, mark):
    with session(login) as (http, _):
        room = http.post(f"{API}/createRoom", json={"room_alias_name": mark}).raise_for_status().json()["room_id"]
        upload = http.post("/_matrix/media/v3/upload", content=mark, headers={"Content-Type": "text/plain"})
        message = {"msgtype": "m.file", "body": mark, "url": upload.raise_for_status().json()["content_uri"]}
        http.put(f"{API}/rooms/{room}/send/m.room.message/{mark}", json=message).raise_for_status()


def read(login, mark):
    with session(login) as (http, server):
        room = http.get(f"{API}/directory/room/%23{mark}:{server}").raise_for_status().json()["room_id"]
        events = http.get(f"{API}/rooms/{room}/messages", params={"dir": "b", "limit": 1}).raise_for_status().json()
        message = events["chunk"][0]["content"]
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
