"""The Restore reconciler."""
