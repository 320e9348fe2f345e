"""Folders of a machine that its owner shares with apps: their list, the choice of a node, and their mounts."""
