"""The REST API, which offers backups and restores over HTTP under the caller's own Kubernetes permissions."""
