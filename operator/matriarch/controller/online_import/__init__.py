"""Reconcile Import resources."""
