"""The freecloud version, and the feature level that tells peers which formats this version supports."""

VERSION = "0.2.0"

FEATURE_LEVEL = 29
"""Raise this with each change that writes something an older version cannot read, or applies an entry differently.

Add the new level to the table in docs/compatibility.md#feature-levels.
"""
