"""The mount paths in the Pods of a Migration's Jobs."""

SOURCE_FOLDER = "/var/lib/matriarch-migrations"
"""Where the migration files are mounted."""
EXCHANGE_FOLDER = "/run/migration"
"""The folder that a Job shares with the container of `tool: command`; see `migrations/command_tool.py`."""
CREDENTIALS_FOLDER = "/etc/matriarch/app"
"""Where `uri` and `ca.crt` of the application's Secret are mounted. A rehearsal has no such mount."""
