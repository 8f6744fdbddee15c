"""`make demo`: the whole product, small but real, from a SQLite file to a restored cluster."""
