"""Reconcile SearchIndex resources."""
