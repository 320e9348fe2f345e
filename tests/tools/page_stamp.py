"""The hash of the dashboard's sources. `make page` stores it beside the build, and a test compares the two."""

import hashlib
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
SOURCES = ROOT / "dashboard"
BUILD = ROOT / "daemon" / "static"
STAMP = BUILD / "sources.sha256"

INPUTS = ("index.html", "package-lock.json", "vite.config.ts", "public/**/*", "src/**/*.css", "src/**/*.ts*")
SDK = ROOT / "sdk" / "typescript" / "src"
SDK_INPUTS = ("errors.ts", "format.ts", "streams.ts", "source/*.ts")
"""The modules of the TypeScript SDK that the page imports."""


def sources():
    """Return the files that the build depends on. Tests and generated types are not among them."""
    patterns = [(SOURCES, each) for each in INPUTS] + [(SDK, each) for each in SDK_INPUTS]
    paths = {path for folder, pattern in patterns for path in folder.glob(pattern)}
    return sorted(path for path in paths if path.is_file() and ".test." not in path.name)


def sources_hash():
    digest = hashlib.sha256()
    for path in sources():
        digest.update(path.relative_to(ROOT).as_posix().encode() + b"\0" + hashlib.sha256(path.read_bytes()).digest())
    return digest.hexdigest()


if __name__ == "__main__":
    STAMP.write_text(sources_hash() + "\n")
