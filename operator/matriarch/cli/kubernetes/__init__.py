"""Commands carried out through Kubernetes: they read status and create resources."""
