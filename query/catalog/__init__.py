"""The SQL catalog: the definitions of schemas, tables, roles and privileges."""
