"""Decisions about Import resources."""
