"""The `freecloud backup` commands: one encrypted archive of a whole mesh, and extracting from it."""
