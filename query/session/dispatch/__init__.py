"""Choose how a prepared statement runs (fast path, normal path or a separate process), and retry it on conflicts."""
