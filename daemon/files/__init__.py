"""File features above the object store: the S3 port, public buckets and CDNs, and remote storage."""
