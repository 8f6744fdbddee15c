"""Make and refresh copies of a database for development and staging, optionally scrubbed."""
