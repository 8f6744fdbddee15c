"""The Backup and BackupSchedule resources, and backup stores."""
