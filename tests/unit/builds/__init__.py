"""Installs and builds, as far as they need no sandbox."""
