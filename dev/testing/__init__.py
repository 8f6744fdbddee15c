"""The test runner behind `make check`, `make test`, `make test-area` and CI. See dev/README.md."""
