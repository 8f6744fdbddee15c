"""Full and incremental physical backups."""
