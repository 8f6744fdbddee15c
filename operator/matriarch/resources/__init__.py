"""Build the desired Kubernetes objects from a spec, as plain dictionaries. Pure."""
