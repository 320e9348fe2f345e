"""What statements need beyond their share of memory goes to the disk, sealed: see decisions/spill.md."""
