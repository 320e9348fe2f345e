"""The routes for the history of an app: its checkpoints, restores and clones."""
