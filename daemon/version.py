"""The freecloud version, and the feature level that tells peers which formats this version supports."""

VERSION = "0.3.0"

FEATURE_LEVEL = 30
"""Rises once for each release, with the first change that the previous release cannot read or would apply differently.

Describe the level in the table in docs/compatibility.md#feature-levels.
"""

MINIMUM_LEVEL = 30
"""The previous release's level. A node links only to peers that support it, and serves only a mesh that uses it."""
