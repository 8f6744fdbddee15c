"""The commands and their options. Each runs against Kubernetes or directly against a store."""
