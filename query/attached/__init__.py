"""External PostgreSQL servers attached to the cluster, either as proxied databases or as storage for table shards."""
