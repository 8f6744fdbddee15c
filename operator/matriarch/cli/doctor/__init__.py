"""The checks of `matriarch doctor`: pure rules over facts from Kubernetes or from a database URL."""
