"""Choose and start a Kubernetes cluster, and install the operator on it."""
