"""What every feature needs to work with a database: connections, the catalog, and copying and comparing rows."""
