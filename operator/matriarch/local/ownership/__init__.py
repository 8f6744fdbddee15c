"""Which backups and which folder of a store belong to one database."""
