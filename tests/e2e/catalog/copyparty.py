"""Stores a mark as a file."""

from __future__ import annotations


def write(login, mark):
    with login.http(auth=(login.user, login.password)) as http:
        stored = http.put(f"/{mark}.txt?j", content=mark).raise_for_status()
        assert stored.json()["fileurl"].startswith(f"{login.url}/{mark}.txt")


def read(login, mark):
    with login.http(auth=(login.user, login.password)) as http:
        assert http.get(f"/{mark}.txt").raise_for_status().text == mark


def check_safe(login):
    with login.http(auth=(login.user, login.password)) as http:
        stored = http.put("/private.txt?j", content="private").raise_for_status()
        url = stored.json()["fileurl"]
        assert url.startswith(f"{login.url}/private.txt")
        for auth in (None, (login.user, "wrong")):
            with login.http(auth=auth) as stranger:
                assert stranger.get(url).status_code in (401, 403)
                assert "private.txt" not in stranger.get("/?ls").text
                assert stranger.put("/stranger.txt", content="x").status_code in (401, 403)
        with login.http() as signed_out:
            assert {signed_out.get(f"/{number}.txt").status_code for number in range(40)} <= {401, 403}
        http.put("/private.txt", content="saved again").raise_for_status()  # the household is not banned
        assert http.get("/private.txt").text == "saved again"
        http.delete(url).raise_for_status()
