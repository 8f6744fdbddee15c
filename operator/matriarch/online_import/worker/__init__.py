"""The process that runs the import of an Import resource."""
