"""Public buckets, websites and CORS rules in the cluster state, and purging a CDN when objects change."""
