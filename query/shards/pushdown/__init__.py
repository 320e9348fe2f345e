"""Partial aggregates and top-k queries, computed on the nodes that store a sharded table's rows.

`splitting` divides a query into a *fragment*, which those nodes run (`serving`), and a merge step. The client's node
also runs the fragment on the recently changed rows, and merges all results (`running`).
"""
