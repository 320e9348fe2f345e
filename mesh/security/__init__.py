"""Node identity, certificates, invite tokens and limits on unauthenticated peers."""
