"""Logical backup and restore for an owner who is not a superuser, as on hosted PostgreSQL."""
