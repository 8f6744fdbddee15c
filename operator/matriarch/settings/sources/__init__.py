"""Read the files in which an application names its database."""
