"""SQL as people write it becomes a tree by PostgreSQL's grammar.

`statement.parse` is the way in. Nothing here knows what a name means. Why the grammar is ours is told in
docs/design/sql.md.
"""
