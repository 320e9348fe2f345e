"""Each node is asked which of its copies are missing."""

from __future__ import annotations
