"""Download or compile the programs that the local Kubernetes and the tests run."""
