"""Authentication of callers, and the checks of Host and Origin. Every route builds on these."""
