"""Reconcile Migration resources."""
