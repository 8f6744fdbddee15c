"""Find and rebuild what depends on the version of PostgreSQL or ICU, after an upgrade or a physical restore."""
