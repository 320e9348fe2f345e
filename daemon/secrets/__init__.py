"""The mesh's encryption keys, bucket keys, app secrets, and the key of the unlocked vault."""
