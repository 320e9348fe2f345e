# Generated from mesh/secret_files.py by `make docs`. Do not edit.
"""The one filter for files that must not be published: by static apps, public buckets and sites at providers.

The static file server runs from a copy of this file, so it may import only the standard library.
"""

from __future__ import annotations

import re

_ENV_FILE = re.compile(r"\.env(rc|[._-].*)?|.*\.env", re.IGNORECASE | re.DOTALL)
_ENV_TEMPLATE = re.compile(r"(^|[._-])(example|sample|template|tmpl|tpl|dist)(\.env)?$", re.IGNORECASE)


def is_env_file(name: str) -> bool:
    """Return whether a file of this name usually holds secret environment variables."""
    return _ENV_FILE.fullmatch(name) is not None and _ENV_TEMPLATE.search(name) is None
