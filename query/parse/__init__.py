"""Parse SQL text into syntax trees, following PostgreSQL's grammar.

The entry point is `query.parse.statement.parse`. Names are not resolved here. docs/design/sql.md explains why the
project has its own parser.
"""
