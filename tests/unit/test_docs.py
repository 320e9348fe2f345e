"""Checks that the manual agrees with the code, and that references to it resolve."""

from __future__ import annotations

import ast
import re
import shlex
import tomllib
from pathlib import Path

import pytest

from daemon.version import FEATURE_LEVEL
from mesh.levels import MINIMUM_LEVEL
from tests.tools.docs import DOCUMENTS, GENERATED, PACKAGES, ROOT, broken_promises, rewritten

DOCS = ROOT / "docs"
PAGES = sorted([*ROOT.glob("*.md"), *DOCS.rglob("*.md")])

FENCED = re.compile(r"^```(\w*)\n(.*?)^```", re.MULTILINE | re.DOTALL)


def name(path: Path) -> str:
    return path.relative_to(ROOT).as_posix()


def read(page: str) -> str:
    return (ROOT / page).read_text()


def python_files(*folders: str) -> list[Path]:
    return [path for folder in folders for path in sorted((ROOT / folder).rglob("*.py"))]


def resolves(base: Path, link: str) -> bool:
    """Return whether a relative link names an existing file and, if it has a fragment, one of its headings."""
    target, _, fragment = link.partition("#")
    path = base.parent / target if target else base
    if not (fragment and path.exists()):
        return path.exists()
    headings = re.findall(r"^#+ (.+)$", FENCED.sub("", path.read_text()), re.MULTILINE)
    return fragment in {re.sub(r"[^\w -]", "", heading).lower().replace(" ", "-") for heading in headings}


def test_links_resolve() -> None:
    target = re.compile(r"\]\(([^)\s]+)\)")
    links = [(page, link) for page in PAGES for link in target.findall(FENCED.sub("", page.read_text()))]
    assert not [(name(page), link) for page, link in links if "://" not in link and not resolves(page, link)]


def test_source_paths_in_pages_exist() -> None:
    quoted = re.compile(rf"`((?:{'|'.join(PACKAGES)}|tests|examples|docs)/[\w./-]*)`")
    paths = [(name(page), path) for page in PAGES for path in quoted.findall(page.read_text())]
    assert not [(page, path) for page, path in paths if not (ROOT / path).exists()]


def test_references_from_the_code_to_pages_resolve() -> None:
    files = [*python_files(*PACKAGES, "bench", "examples", "tests"), ROOT / "Makefile", ROOT / "pyproject.toml"]
    reference = re.compile(r"(?<![\w/])(?:docs|decisions|design)/[\w/-]+\.md(?:#[\w-]+)?")
    found = [(name(path), link) for path in files for link in reference.findall(path.read_text())]
    assert found
    assert not [(path, link) for path, link in found if not resolves(ROOT / "README.md", link)]


def test_the_index_links_to_every_page() -> None:
    index = read("docs/README.md")
    pages = {page.relative_to(DOCS).as_posix() for page in DOCS.rglob("*.md")} - {"README.md"}
    assert not sorted(page for page in pages if f"]({page})" not in index)


def test_example_commands_are_accepted_by_the_parsers() -> None:
    from cli.main import parser_of

    blocks = [block for page in PAGES for kind, block in FENCED.findall(page.read_text()) if kind in ("sh", "console")]
    examples = [line for block in blocks for line in re.findall(r"^(?:\$ )?freecloud (.+)$", block, re.MULTILINE)]
    assert examples
    for example in examples:
        command, *arguments = shlex.split(example.partition(" > ")[0], comments=True)
        assert parser_of(command).parse(arguments).run, example


def test_every_source_folder_describes_itself() -> None:
    folders = {path.parent for path in python_files(*PACKAGES) if "/catalog/entries/" not in name(path)}
    assert len(folders) > len(PACKAGES)
    assert not sorted(name(folder) for folder in folders if not package_docstring(folder))


def package_docstring(folder: Path) -> str | None:
    path = folder / "__init__.py"
    return ast.get_docstring(ast.parse(path.read_text())) if path.exists() else None


@pytest.mark.parametrize("page", GENERATED)
def test_generated_sections_are_current(page: str) -> None:
    assert (ROOT / page).read_text() == rewritten(page), "run `make docs`"


def test_no_documented_response_field_is_removed_or_retyped() -> None:
    assert not broken_promises(), f"programs rely on the fields in {DOCUMENTS}: keep them"


def test_the_minimum_feature_level_is_that_of_the_last_release() -> None:
    levels = re.findall(r"^\| \d+\.\d.*\| (\d+) \|$", read("docs/compatibility.md"), re.MULTILINE)
    assert max(int(level) for level in levels if int(level) < FEATURE_LEVEL) == MINIMUM_LEVEL


def test_every_dependency_has_its_reason() -> None:
    reasons = read("docs/design/dependencies.md").lower()
    wanted = re.findall(r"^[\w-]+", (ROOT / "requirements.in").read_text().lower(), re.MULTILINE)
    assert "trio" in wanted
    assert not [package for package in wanted if f"| {package} |" not in reasons]


def test_every_daemon_setting_is_documented() -> None:
    from daemon.config.config import SETTINGS

    text = read("docs/reference/configuration.md")
    assert not [setting for setting in SETTINGS if f"`{setting}`" not in text]


def test_every_limit_is_documented_with_its_default() -> None:
    from daemon.config.limits import LIMITS, NodeLimits, limits_of

    block = re.search(r"```toml\n(.*?)```", read("docs/reference/configuration.md"), re.DOTALL)
    assert block is not None
    table = tomllib.loads(block[1])["limits"]
    assert set(table) == set(LIMITS)
    assert limits_of(table) == NodeLimits()


def test_every_manifest_key_is_documented_with_its_default() -> None:
    from mesh.errors import ManifestError
    from scheduler.manifest.container import KEYS as CONTAINER_KEYS
    from scheduler.manifest.manifest_reader import KEYS, parse

    page = read("docs/reference/app-yaml.md")
    block = re.search(r"<!-- defaults -->\n```yaml\n(.*?)```", page, re.DOTALL)
    assert block is not None
    assert parse(block[1]) == parse("name: web\ncommand: python app.py")
    assert not [key for key in KEYS if key not in CONTAINER_KEYS and f"{key}:" not in page]
    images = (ROOT / "docs/guides/images.md").read_text()
    assert not [key for key in CONTAINER_KEYS if not re.search(rf"`{key}[`:]", images)]
    for section in ("resources", "health", "rollout", "restart"):
        with pytest.raises(ManifestError) as refused:
            parse(f"name: web\ncommand: python app.py\n{section}: {{zzzzzzzz: 1}}")
        # The hint ends with the list of valid keys.
        known = [item.split()[-1] for item in refused.value.hint.split(", ")]
        assert len(known) > 1
        assert not [key for key in known if not re.search(rf"{section}: {{[^}}]*{key}: ", page + images)]


def test_every_error_code_is_documented() -> None:
    from mesh.errors import error_classes

    text = read("docs/reference/errors.md")
    assert not [cls.code for cls in error_classes() if f"`{cls.code}`" not in text]


def test_every_error_code_family_is_documented() -> None:
    """Check the part before the first dot of each code that is passed where an error is raised."""
    text = read("docs/reference/errors.md")
    codes: set[str] = set()
    for path in python_files(*PACKAGES):
        codes |= set(re.findall(r'code="([a-z]+(?:[.-][a-z-]+)*)"', path.read_text()))
    families = {code.split(".")[0] for code in codes if "." in code}
    assert not sorted(family for family in families if f"`{family}." not in text)
