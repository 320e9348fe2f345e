"""A node's S3 port, its access keys, and the buckets of apps. The protocol itself is in `storage.s3`."""

USER_KEY = "s3:key:"
"""With a key's id, the internal secret that holds a user's access key."""
