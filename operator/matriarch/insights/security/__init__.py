"""The security audit of a database. See docs/cluster/security.md."""
