"""Hold a transaction's uncommitted rows, and make them visible to its own statements."""
