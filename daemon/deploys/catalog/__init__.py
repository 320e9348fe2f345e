"""Installs and updates the programs of the catalog."""
