"""The `freecloud db` commands."""
