# Generated from daemon/apps/detection/render_yaml.py by `make docs`. Do not edit.
"""Reading of render.yaml, the Blueprint file of Render.

Source: Render's Blueprint YAML Reference.
"""

from __future__ import annotations

FILES = ("render.yaml", "render.yml")
