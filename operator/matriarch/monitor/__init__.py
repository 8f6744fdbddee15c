"""The monitor process of a database Pod: it exports metrics, keeps the history and serves reports."""
