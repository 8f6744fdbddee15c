"""Ship a SQLite database's changes to a store with Litestream, and restore it to a point in time.

Litestream does the shipping and the restoring. This package configures it (`config`), runs it beside the database
(`sidecar`), stops it while the database file is replaced (`pause`) and checks its restore plans (`recovery`).
"""
