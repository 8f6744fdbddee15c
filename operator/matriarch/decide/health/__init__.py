"""The one list of a database's problems, with and without Kubernetes."""
