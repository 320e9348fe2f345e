"""A stopped app in stored homes and archives that has a package lock, a stored setting and a generated secret."""

from __future__ import annotations

from contextlib import contextmanager

from tests.tools import postgres_mirror
from tests.tools.backup_homes import run
from tests.tools.conda_channel import conda_channel
from tests.tools.postgres_homes import POSTGRES_LEVEL

PACKAGES_LEVEL = 23

APP = "packaged"
MANIFEST = f"""\
name: {APP}
runtime: static
packages: [word=1]
versions: {{python: "3"}}
build: word
generated_secrets: [KEY]
resources: {{cpu: 0.05}}
sticky: true
http: {{timeout: 5m, max_body: 1Gi}}
"""


@contextmanager
def with_mirror(node, level):
    """Point a node that has not started yet at a double of conda-forge, if its version has packages."""
    with conda_channel() as channel:
        channel.publish("word", "1.5")
        if level >= POSTGRES_LEVEL:
            channel.mirror = postgres_mirror.FOLDER
        if level >= PACKAGES_LEVEL:
            path = node.home / "freecloud.toml"
            path.write_text(f'package_mirror = "{channel.url}"\n' + (path.read_text() if path.exists() else ""))
        yield


def use_packages(node, folder):
    (app := folder / APP).mkdir()
    (app / "app.yaml").write_text(MANIFEST)
    (app / "index.html").write_text("packaged")
    run(node, "deploy", str(app))
    run(node, "apps", "set", APP, "env.MODE=live")
    run(node, "apps", "stop", APP)


def check_packages(node):
    (lock,) = node.client.get(f"/v1/apps/{APP}/packages")["locks"]
    assert [(each["name"], each["version"]) for each in lock["packages"]] == [("word", "1.5")]
    app = node.client.get(f"/v1/apps/{APP}")
    assert (app["stopped"], app["placed"]) == (True, [])
    settings = {each["key"]: (each["value"], each["origin"]) for each in app["settings"]}
    assert settings["env.MODE"] == ("live", "stored")
    assert [settings[key][0] for key in ("sticky", "http.max_body", "versions.python")] == ["true", "1Gi", "3"]
    assert [each["name"] for each in node.client.get("/v1/secrets")["app_secrets"] if each["app"] == APP] == ["KEY"]
