"""Read the settings of the commands, of `serve` and of `import-settings`. Start with `project.py`."""
