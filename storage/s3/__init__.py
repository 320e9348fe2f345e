"""The S3 API: an ASGI application over the same buckets as `freecloud storage`. It is imported on first use."""
