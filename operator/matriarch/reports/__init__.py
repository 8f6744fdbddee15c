"""The result types that travel between Jobs, monitors, the controller, the REST API and the command line."""
