"""A node's S3 port, its access keys, and the buckets of apps. The protocol itself is in `storage.s3`."""
