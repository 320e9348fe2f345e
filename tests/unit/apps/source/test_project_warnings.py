"""The warnings about the project's files that an app.yaml does not use."""

from __future__ import annotations

import json

from daemon.apps.source.detection import detect_folder, manifest_advice
from tests.unit.apps.source.test_pack import own_configuration, write
from tests.unit.daemon.test_detection import pyproject

__all__ = ["own_configuration"]


def advice(folder, lines, secrets=()):
    return "\n".join(manifest_advice(f"name: shop\n{lines}", folder / "app.yaml", folder, secrets, {}))


def test_a_manifest_is_told_the_lines_that_it_lacks_until_it_has_them(tmp_path):
    settings = {"env": {"MODE": "live", "KEY": {"generator": "secret"}}, "addons": ["heroku-postgresql"]}
    write(tmp_path, {**pyproject("flask"), "uv.lock": "#" * 300_000, "Procfile": "web: python app.py"})
    write(tmp_path, {"app.json": json.dumps(settings)})
    (tmp_path / ".python-version").write_text("3.13\r\n", "utf-16")
    lines = ["versions: {python: 3.13}", "install: uv.lock", "env: {MODE: live}", "generated_secrets: [KEY]"]
    lines.append("database: true")
    said = advice(tmp_path, "command: python app.py\ninstall: pyproject.toml")
    assert [line for line in lines if f"`{line}`" not in said] == []
    assert advice(tmp_path, "\n".join(["command: python app.py", *lines])) == ""
    assert advice(tmp_path, detect_folder(tmp_path)["manifest"]) == ""


def test_a_mistake_in_another_file_does_not_stop_a_manifest(tmp_path):
    write(tmp_path, {"render.yaml": "a: ["})
    assert "render.yaml:1: invalid YAML" in advice(tmp_path, "command: ./run")
