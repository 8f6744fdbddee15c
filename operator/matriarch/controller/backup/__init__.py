"""The Backup reconciler, and the health, keys and stores of a cluster's backups."""
