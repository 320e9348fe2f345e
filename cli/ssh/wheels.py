"""Repacks the locally installed freecloud and its dependencies as wheels, to install them over SSH.

This needs neither a source checkout nor a package index.
"""

from __future__ import annotations

import base64
import csv
import hashlib
import io
import os
import re
import zipfile
from collections.abc import Iterable, Iterator, Sequence
from importlib import metadata
from pathlib import Path

from daemon.version import VERSION
from mesh.dataclass import dataclass
from mesh.errors import FailedError

PROJECT = "freecloud"
PYTHONS = ">=3.14,<3.15"
PACKAGES = ("cli", "consensus", "daemon", "gossip", "mesh", "query", "scheduler", "storage")
REINSTALL = "reinstall freecloud on this machine from a clone, with `pipx install --force --python python3.14 .`"

INSTALLER_FILES = ("RECORD", "INSTALLER", "REQUESTED", "direct_url.json")
_REQUIREMENT = re.compile(r"\s*([A-Za-z0-9._-]+)\s*(?:\[([^\]]*)\])?[^;]*(?:;(.*))?")
_EXTRA = re.compile(r"""extra\s*==\s*['"]([^'"]+)['"]""")


@dataclass(frozen=True, slots=True)
class Package:
    """A locally installed Python package and its files, to be repacked as a wheel for a remote machine."""

    name: str
    version: str
    tags: tuple[str, ...]  # such as cp314-abi3-manylinux_2_28_x86_64; empty if it cannot be repacked
    files: tuple[tuple[str, Path | bytes], ...]  # by path in the wheel, without RECORD
    info_folder: str

    @property
    def pin(self) -> str:
        return f"{self.name}=={self.version}"

    @property
    def size(self) -> int:
        return sum(len(source) if isinstance(source, bytes) else source.stat().st_size for _, source in self.files)


def requirements() -> list[str]:
    """Return the project's direct dependencies, without those of its extras."""
    return [line for line in _project().requires or () if not _EXTRA.search(line)]


def project_package() -> Package:
    """Collect the code that is running, which for an editable install is the checkout."""
    licence = _project().read_text("licenses/LICENSE") or ""
    return source_package(Path(__file__).parents[2], VERSION, requirements(), PACKAGES, licence)


def source_package(root: Path, version: str, required: Sequence[str], packages: Sequence[str], licence: str) -> Package:
    """Collect the code of a version of freecloud from the folder that holds its top-level packages."""
    info = f"{PROJECT}-{version}.dist-info"
    fields = ["Metadata-Version: 2.1", f"Name: {PROJECT}", f"Version: {version}", f"Requires-Python: {PYTHONS}"]
    texts = {
        "METADATA": [*fields, *(f"Requires-Dist: {line}" for line in required)],
        "WHEEL": ["Wheel-Version: 1.0", f"Generator: {PROJECT}", "Root-Is-Purelib: true", "Tag: py3-none-any"],
        "entry_points.txt": ["[console_scripts]", f"{PROJECT} = cli.main:main"],
        "licenses/LICENSE": licence.splitlines(),
    }
    files: list[tuple[str, Path | bytes]] = [
        (path.relative_to(root).as_posix(), path) for package in packages for path in _source_files(root / package)
    ]
    files += [(f"{info}/{name}", "\n".join([*lines, ""]).encode()) for name, lines in texts.items() if lines]
    return Package(PROJECT, version, ("py3-none-any",), tuple(files), info)


def _project() -> metadata.Distribution:
    try:
        return metadata.distribution(PROJECT)
    except metadata.PackageNotFoundError as error:
        raise FailedError("cannot pack freecloud", why="its package metadata is missing", hint=REINSTALL) from error


def _source_files(folder: Path) -> Iterator[Path]:
    for path in sorted(folder.iterdir()):
        if path.name.startswith(".") or path.name == "__pycache__" or path.name.endswith((".pyc", "~")):
            continue
        if path.is_dir():
            yield from _source_files(path)
        elif path.is_file():
            yield path


def dependencies() -> list[Package]:
    """Collect the installed dependencies, direct and indirect.

    A dependency with an environment marker is included if it is installed, because the other machine may need it.
    """
    found: dict[str, Package] = {}
    seen: set[tuple[str, str]] = set()
    pending = [(line, "") for line in requirements()]
    while pending:
        line, extra = pending.pop()
        parts = _REQUIREMENT.fullmatch(line)
        assert parts is not None, line
        name, marker = _normalized(parts[1]), parts[3] or ""
        if (wanted := _EXTRA.findall(marker)) and extra not in map(_normalized, wanted):
            continue
        try:
            distribution = metadata.distribution(name)
        except metadata.PackageNotFoundError as error:
            if marker:
                continue
            raise FailedError("cannot pack freecloud", why=f"{name} is not installed", hint=REINSTALL) from error
        if name not in found:
            found[name] = _repackable(name, distribution)
        for each in {"", *map(_normalized, (parts[2] or "").split(","))}:
            if (name, each) not in seen:
                seen.add((name, each))
                pending += [(requirement, each) for requirement in distribution.requires or ()]
    return [found[name] for name in sorted(found)]


def _normalized(name: str) -> str:
    return re.sub(r"[-_.]+", "-", name.strip()).lower()


def _repackable(name: str, distribution: metadata.Distribution) -> Package:
    """List a distribution's files. One from a system package or an editable install has no usable list."""
    paths = [row[0] for row in csv.reader((distribution.read_text("RECORD") or "").splitlines()) if row]
    info = next((path.partition("/")[0] for path in paths if re.fullmatch(r"[^/]+\.dist-info/WHEEL", path)), "")
    left_out = {f"{info}/{each}" for each in INSTALLER_FILES}
    files = tuple(
        (path, Path(str(distribution.locate_file(path))))
        for path in sorted(paths)
        if not path.startswith(("../", "/")) and not path.endswith(".pyc") and path not in left_out
    )
    is_editable = '"editable":true' in (distribution.read_text("direct_url.json") or "").replace(" ", "")
    if not info or is_editable or not all(path.is_file() for _, path in files):
        return Package(name, distribution.version, (), (), "")
    tags = re.findall(r"^Tag: *(\S+)", distribution.read_text("WHEEL") or "", re.MULTILINE)
    return Package(name, distribution.version, tuple(tags), files, info)


def fingerprint(project: Package, others: Iterable[Package]) -> str:
    """Identify a build by its code and the versions of its dependencies."""
    digest = hashlib.sha256(" ".join(package.pin for package in others).encode())
    for name, source in project.files:
        digest.update(name.encode() + hashlib.sha256(_content(source)).digest())
    return digest.hexdigest()


def _content(source: Path | bytes) -> bytes:
    return source if isinstance(source, bytes) else source.read_bytes()


def write_wheel(package: Package, folder: Path) -> Path:
    """Write a package into a folder as a wheel, and return its path."""
    tag = "-".join(
        ".".join(sorted(set(parts))) for parts in zip(*(each.split("-") for each in package.tags), strict=True)
    )
    path = folder / f"{package.name.replace('-', '_')}-{package.version}-{tag}.whl"
    record: list[Sequence[object]] = []
    with zipfile.ZipFile(path, "w") as wheel:
        for name, source in package.files:
            content = _content(source)
            is_program = isinstance(source, Path) and os.name == "posix" and bool(source.stat().st_mode & 0o100)
            _add(wheel, name, content, 0o755 if is_program else 0o644)
            digest = base64.urlsafe_b64encode(hashlib.sha256(content).digest()).rstrip(b"=").decode()
            record.append((name, f"sha256={digest}", len(content)))
        text = io.StringIO()
        csv.writer(text, lineterminator="\n").writerows([*record, (f"{package.info_folder}/RECORD", "", "")])
        _add(wheel, f"{package.info_folder}/RECORD", text.getvalue().encode(), 0o644)
    return path


def _add(wheel: zipfile.ZipFile, name: str, content: bytes, mode: int) -> None:
    entry = zipfile.ZipInfo(name)
    entry.external_attr = (0o100000 | mode) << 16
    wheel.writestr(entry, content, zipfile.ZIP_DEFLATED, compresslevel=1)
