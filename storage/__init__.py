"""The file store: any node accepts an upload, encrypts it and stores three copies, and any node can read it.

`storage.objects.service.Files` is the entry point. `storage.replication.replicator.ChunkReplicator` replicates and
fetches chunks, `storage.index.index_tables.IndexTables` is the Raft-replicated object index, and
`storage.maintenance.repair.RepairWorker` restores missing copies. The package does not depend on the daemon.

Folders:
    chunks/       Chunk encryption and the chunk store on local disk
    replication/  Placing, replicating and fetching chunks across nodes
    index/        The replicated index of buckets and objects
    objects/      Uploading, reading, versioning and sharing objects
    maintenance/  Background repair, rebalancing, scrubbing, expiry and key rotation
    s3/           The S3 API
    backends/     Clients of outside storage services
"""
