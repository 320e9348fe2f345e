"""The replicated index of buckets and objects."""
