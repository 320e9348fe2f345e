"""The freecloud version, and the feature level that tells peers which formats this version supports."""

VERSION = "0.3.0"

FEATURE_LEVEL = 31
"""Rises once for each release. `mesh.levels` has the previous release's level, and the gate between the two."""
