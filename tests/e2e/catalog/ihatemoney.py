"""I Hate Money: the mark is a project, with a member of the same name."""

from __future__ import annotations

import re
from contextlib import contextmanager

from tests.e2e.cluster import wait_until

CODE = "the-private-code"


def submit(http, path, form):
    token = re.search(r'name="csrf_token"[^>]* value="([^"]+)"', http.get(path).raise_for_status().text)[1]
    # Over HTTPS, the form is accepted only with the page's address.
    return http.post(path, data=form | {"csrf_token": token}, headers={"Referer": str(http.base_url.join(path))})


@contextmanager
def session(login, password):
    """Yield a client that has submitted the password. The program takes only three attempts in a minute."""
    with login.http() as http:

        def accepted():
            return "Too many failed" not in submit(http, "/admin", {"admin_password": password}).text

        wait_until("I Hate Money accepts another attempt to sign in", accepted, limit_s=120, poll_s=2)
        yield http


def project(name):
    return {"name": name, "id": name, "password": CODE, "contact_email": "owner@example.com", "default_currency": "XXX"}


def write(login, mark):
    name = f"mark-{mark}"
    with session(login, login.password) as http:
        assert submit(http, "/create", project(name)).headers["location"] == f"/{name}/"
        http.post(f"/api/projects/{name}/members", data={"name": mark}, auth=(name, CODE)).raise_for_status()


def read(login, mark):
    with session(login, login.password) as http:
        members = http.get(f"/mark-{mark}/statistics").raise_for_status().text
        assert re.search(rf">\s*{mark}\s*<", members)
        assert f"{login.url}/mark-{mark}/join/" in http.get(f"/mark-{mark}/invite").raise_for_status().text


def check_safe(login):
    with session(login, "wrong") as http:
        for path in ("/dashboard", "/create"):
            assert http.get(path).headers["location"].startswith("/admin"), path
        assert http.post("/api/projects", data=project("stranger")).status_code == 400
        assert http.get("/api/projects/stranger", auth=("stranger", CODE)).status_code == 401
        assert http.get("/demo").status_code == 403
