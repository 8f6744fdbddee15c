"""The backup repository: its catalog, manifests and retention. It does not depend on the database engine."""
