"""Restore of physical backups, and point-in-time recovery (PITR)."""
