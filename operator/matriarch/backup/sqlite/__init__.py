"""Back up, verify and restore SQLite databases."""
