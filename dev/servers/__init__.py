"""Servers that tests start: object stores, a bare API server, a registry and OpenSearch."""
