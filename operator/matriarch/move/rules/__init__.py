"""Compare the indexes, constraints, triggers and collations of the source with those of an existing target."""
