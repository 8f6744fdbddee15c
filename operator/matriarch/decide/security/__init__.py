"""The security audit of a cluster's Kubernetes objects. See docs/cluster/security.md."""
