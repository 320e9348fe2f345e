"""Execute planned statements on SQLite, and run transactions from their first read to their commit.

Statements never write the replicated tables (the store). SQLite computes the changed rows, the transaction keeps them
in its overlay of uncommitted changes, and the commit proposes them through Raft (`query.store.entries`). Every node
then certifies the entry: it checks for conflicts and constraint violations before applying it.

A row has an id (`number` in the code) and a version stamp, which changes when a commit changes the row.

Start with `query.execution.planning.plans`, `query.execution.runner` and `query.execution.transaction`.
"""
