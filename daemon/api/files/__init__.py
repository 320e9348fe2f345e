"""The API routes for buckets, objects, share links, S3 keys, CDNs and external storage buckets (remotes)."""
