"""Execute DDL: lock tables, change the catalog, and rewrite or validate rows."""
