"""Build and push a release."""
