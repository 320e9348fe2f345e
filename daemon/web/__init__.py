"""HTTP building blocks that the API, the S3 port and untrusted nodes share: responses, validation and callers."""
