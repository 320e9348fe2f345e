"""Finds whether a release states `public: false`, which keeps outside visitors from its domains too. No I/O."""

from __future__ import annotations

import re
from dataclasses import replace
from functools import lru_cache

from consensus.ledger.records import Release
from mesh.errors import ManifestError
from scheduler.manifest.app_yaml import AppYaml
from scheduler.manifest.manifest import Manifest, decode_manifest

_PUBLIC_KEY = re.compile(r"""^(?![ \t]*+#).*?\bpublic["']?\s*+:""", re.MULTILINE)
"""Only a text that matches is parsed, so that an idle node need not load PyYAML."""


def stated_manifest(release: Release) -> Manifest:
    """Decode a release's manifest, with `is_private` also where only its app.yaml or its stored settings say so.

    A release that was stored below feature level 31 lacks that field.
    """
    manifest = decode_manifest(release.manifest)
    if manifest.public or manifest.is_private:
        return manifest
    stored = dict(manifest.stored)
    is_stated = stored["public"] is not None if "public" in stored else _names_public(release.manifest_text)
    return replace(manifest, is_private=True) if is_stated else manifest


@lru_cache(maxsize=4096)
def _names_public(text: str) -> bool:
    if not _PUBLIC_KEY.search(text):
        return False
    try:
        return "public" in AppYaml(text).settings
    except ManifestError:
        return True  # the text seems to have the key, and a private app must not be opened
