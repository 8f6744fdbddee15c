"""Major upgrades with pg_upgrade: the check, the rehearsal and the upgrade itself."""
