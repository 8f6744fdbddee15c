"""What logical backup and restore share: table checksums, roles, database properties and SQL parsing."""
