"""Build, create, observe and delete the Jobs of every kind."""
