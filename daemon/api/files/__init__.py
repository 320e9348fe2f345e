"""The routes for buckets, objects, shares, S3 keys, CDNs and remotes."""
