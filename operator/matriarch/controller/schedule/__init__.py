"""The BackupSchedule reconciler: scheduled backups, retention and drills."""
