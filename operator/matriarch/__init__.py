"""Matriarch: a Kubernetes operator for databases."""

__version__ = "0.8.0"
