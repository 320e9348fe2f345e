"""Turn a transaction's changes into Raft entries and propose them."""
