"""The backend that reads and writes Kubernetes resources with the caller's own token."""
