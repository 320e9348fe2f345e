"""Installs and updates the programs of the catalog, and cleans up after a failed install."""
