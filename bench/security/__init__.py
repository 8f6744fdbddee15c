"""Benchmarks of declarative roles, the audit trail and clean-ups."""
