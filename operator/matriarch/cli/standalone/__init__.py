"""Commands carried out directly against a store or a database, without Kubernetes."""
