"""The checks before an import. They leave both databases as they were."""
