"""The `freecloud demo` command."""
