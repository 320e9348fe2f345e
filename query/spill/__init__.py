"""What statements need beyond their share of memory goes to the disk, sealed: see docs/design/sql.md."""
