"""The `freecloud storage` commands."""
