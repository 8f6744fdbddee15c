"""The options and settings of `matriarch serve`. The process is in `serve/`."""
