"""Create a multi-primary or sharded cluster from the backup of an ordinary one."""
