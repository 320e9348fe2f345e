"""The store of replicated volumes."""
