"""Authentication of callers, API tokens, and the checks of Host and Origin."""
