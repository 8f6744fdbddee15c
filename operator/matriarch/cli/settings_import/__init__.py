"""Translate the BACKUP_* and REPLICATION_* settings of an application into Kubernetes resources."""
