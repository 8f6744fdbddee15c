"""Decisions about replica clusters: following a source, promotion and demotion."""
