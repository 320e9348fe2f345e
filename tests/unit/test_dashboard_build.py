"""Checks of the dashboard's committed build and its lock file."""

import json
import re

from tests.tools.page_stamp import BUILD, SDK, SOURCES, STAMP, sources, sources_hash

FIRST_SCRIPT_BYTES_MAX = 950_000
ALL_SCRIPTS_BYTES_MAX = 2_100_000


def test_the_build_is_of_the_current_sources():
    assert STAMP.read_text().strip() == sources_hash(), "run `make page` and commit daemon/static/"


def test_the_stamp_covers_every_module_of_the_sdk_that_the_page_imports():
    imported = set()
    for path in (path for path in sources() if path.suffix in (".ts", ".tsx")):
        text = path.read_text()
        imported |= {SDK / f"{name}.ts" for name in re.findall(r'"@sdk/([\w/]+)"', text)}
        if path.is_relative_to(SDK):
            imported |= {(path.parent / f"{name}.ts").resolve() for name in re.findall(r'"(\.[\w./]+)\.js"', text)}
    assert imported - set(sources()) == {SDK / "schema.ts"}


def test_the_page_is_small_and_loads_nothing_external():
    sizes = {script.name: script.stat().st_size for script in BUILD.rglob("*.js")}
    assert sizes["dashboard.js"] < FIRST_SCRIPT_BYTES_MAX
    assert sum(sizes.values()) < ALL_SCRIPTS_BYTES_MAX
    imported_at_start = re.findall(r'(?:from|import)"\./([^"]+)"', (BUILD / "assets" / "dashboard.js").read_text())
    assert not imported_at_start
    (styles,) = BUILD.rglob("*.css")
    loaded = re.findall(r'(?:src|href)="([^"]+)"', (BUILD / "index.html").read_text())
    loaded += re.findall(r"url\(([^)]+)\)", styles.read_text())
    assert loaded
    assert not [url for url in loaded if not (url.startswith("/assets/") and (BUILD / url[1:]).is_file())]


def test_the_lock_file_pins_hashes_and_records_no_download_address():
    packages = json.loads((SOURCES / "package-lock.json").read_text())["packages"]
    del packages[""]
    assert not [name for name, entry in packages.items() if "resolved" in entry]
    assert not [name for name, entry in packages.items() if "integrity" not in entry and not entry.get("inBundle")]
