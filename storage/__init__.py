"""Files: put in through any node, sealed before they leave it, kept as three copies, read through any other.

`objects.service.Files` is what people use; `replication.replicator.Copies` brings chunks to their holders and back;
`index.index_tables.IndexTables` is what the mesh has agreed on; `maintenance.repair.Upkeep` pays debts. Nothing here
knows how it is called from outside.

Folders:
    chunks/       Chunk encryption and the chunk store on local disk
    replication/  Placing, replicating and fetching chunks across nodes
    index/        The replicated index of buckets and objects
    objects/      Uploading, reading, versioning and sharing objects
    maintenance/  Background repair, rebalancing, scrubbing, expiry and key rotation
"""
