"""Route a prepared statement to the fast path, the general path or the worker, and retry it."""
