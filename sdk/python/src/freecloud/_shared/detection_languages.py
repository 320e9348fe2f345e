# Generated from daemon/apps/detection/languages.py by `make docs`. Do not edit.
"""The choice of a project's language: the first whose conventions can start the app, or else static files."""

from __future__ import annotations

from freecloud._shared import detection_render_yaml as render_yaml
from freecloud._shared import detection_starters as starters

MORE_MARKERS = (*render_yaml.FILES, "go.mod", "Pipfile", *starters.LANGUAGES)
"""The files besides MARKERS by which detection recognizes a project."""
