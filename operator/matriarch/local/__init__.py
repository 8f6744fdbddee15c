"""The operations on a database outside Kubernetes. The command and `serve` share them; they never print or prompt."""
