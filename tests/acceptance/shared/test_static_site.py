"""`runtime: static` on a real node: a folder is served without a command, and its dotfiles are not."""

from __future__ import annotations

from pathlib import Path
from urllib.request import ProxyHandler, build_opener

from tests.e2e.cluster import Daemon, Done


def deploy(node: Daemon, source: Path, files: dict[str, str]) -> Done:
    for name, text in files.items():
        (source / name).parent.mkdir(parents=True, exist_ok=True)
        (source / name).write_text(text)
    return node.run("deploy", "--manifest", str(source / "app.yaml"))


def test_a_folder_is_served_without_its_dotfiles_and_manifest(node: Daemon, tmp_path: Path) -> None:
    files = {"index.html": "home", "style.css": "p {}", "docs/index.html": "docs", ".env": "KEY=secret\n"}
    done = deploy(node, tmp_path, files | {"app.yaml": "name: site\nruntime: static\n"})
    assert done.status == 0, done.err
    assert ".env" in done.err
    assert node.get("site")[::2] == (200, b"home")
    assert node.get("site", "/style.css")[1]["content-type"] == "text/css; charset=utf-8"
    assert [node.get("site", path)[0] for path in ("/.env", "/%2eenv", "/app.yaml", "/about/team")] == [404] * 4
    base = f"http://{node.addresses['ingress']}/apps/site"
    with build_opener(ProxyHandler({})).open(f"{base}/docs", timeout=30) as response:
        assert (response.url, response.read()) == (f"{base}/docs/", b"docs")


def test_a_built_single_page_app_answers_unknown_pages_with_its_index(node: Daemon, tmp_path: Path) -> None:
    manifest = "name: spa\nruntime: static\nspa: true\nroot: dist\nbuild: mkdir dist && cp page.html dist/index.html\n"
    done = deploy(node, tmp_path, {"app.yaml": manifest, "page.html": "shell"})
    assert done.status == 0, done.err
    assert node.get("spa", "/about/team")[::2] == (200, b"shell")
    assert [node.get("spa", path)[0] for path in ("/missing.js", "/.env")] == [404, 404]


def test_a_missing_root_ends_the_deploy_and_is_named(node: Daemon, tmp_path: Path) -> None:
    done = deploy(node, tmp_path, {"app.yaml": "name: typo\nruntime: static\nroot: dist\n", "public/index.html": "x"})
    assert done.status == 1
    assert "root directory 'dist' does not exist" in done.err
    assert "no progress" not in done.err
