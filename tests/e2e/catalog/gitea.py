"""Gitea: the mark is a file in a repository, which needs both the database and the volume."""

from __future__ import annotations

import base64


def write(login, mark):
    with login.http(auth=(login.user, login.password)) as http:
        http.post("/api/v1/user/repos", json={"name": f"mark-{mark}", "auto_init": True}).raise_for_status()
        # Gitea pushes this commit to itself, so the repository's hooks run as for any push.
        file = {"content": base64.b64encode(mark.encode()).decode()}
        http.post(f"/api/v1/repos/{login.user}/mark-{mark}/contents/mark.txt", json=file).raise_for_status()


def read(login, mark):
    with login.http(auth=(login.user, login.password)) as http:
        assert http.get(f"/api/v1/repos/{login.user}/mark-{mark}/raw/mark.txt").raise_for_status().text == mark
        refs = http.get(f"/{login.user}/mark-{mark}.git/info/refs", params={"service": "git-upload-pack"})
        assert "refs/heads/main" in refs.raise_for_status().text


def check_safe(login):
    with login.http() as http:
        account = http.get("/api/v1/user", auth=(login.user, login.password)).raise_for_status().json()
        assert account["is_admin"]
        assert account["html_url"] == f"{login.url}/{login.user}"
        assert http.get("/api/v1/user", auth=(login.user, "wrong")).status_code == 401
        for path in ("/api/v1/repos/search", "/api/v1/users/search"):
            assert http.get(path).status_code == 403, path
        for path in ("/explore/repos", f"/{login.user}"):
            assert http.get(path).headers["location"].startswith("/user/login"), path
        assert 'name="db_type"' not in http.get("/").text, "the set-up page is open"
        form = {
            "user_name": "stranger",
            "email": "stranger@example.com",
            "password": "Str4nger!",
            "retype": "Str4nger!",
        }
        assert http.post("/user/sign_up", data=form).status_code == 403
    check_known_holes_are_closed(login)


def check_known_holes_are_closed(login):
    """Org files are not interpreted, and a patch is applied without a three-way merge."""
    with login.http(auth=(login.user, login.password)) as http:
        markup = {"Mode": "file", "FilePath": "notes.org", "Text": "* Title <b> & more\ntext"}
        shown = http.post("/api/v1/markup", json=markup).raise_for_status().text
        assert shown.strip() == "<pre>* Title &lt;b&gt; &amp; more\ntext</pre>"

        repository = f"/api/v1/repos/{login.user}/patched"
        http.post("/api/v1/user/repos", json={"name": "patched", "auto_init": True}).raise_for_status()
        file = {"content": base64.b64encode(b"a\nb\nc\nd\n").decode()}
        blob = http.post(f"{repository}/contents/f", json=file).raise_for_status().json()["content"]["sha"]
        head = f"diff --git a/f b/f\nindex {blob}..{'1' * 40} 100644\n--- a/f\n+++ b/f\n@@ -1,4 +1,4 @@\n"
        patch = {"content": head + "-a\n+A\n b\n c\n d\n", "sha": blob}
        http.post(f"{repository}/diffpatch", json=patch).raise_for_status()
        outdated = {"content": head + " a\n b\n c\n-d\n+D\n", "sha": blob}
        assert "patch does not apply" in http.post(f"{repository}/diffpatch", json=outdated).text
        assert http.get(f"{repository}/raw/f").text == "A\nb\nc\nd\n"
        http.delete(repository).raise_for_status()
