"""The Kubernetes API client, with server-side apply, watches, leader election and Events."""
