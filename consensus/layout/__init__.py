"""Which nodes hold which part of the data: key → partition → nodes.

`table.partition_of` finds a key's partition, `table.Layout` says who holds it and who will, and `change.next_layout`
computes the next table from the previous one and the members.

All values are frozen and all functions pure: the table lies in the ledger, and the elected leader alone proposes a new
one. Nothing here copies data, or knows what a partition's data is.
"""
