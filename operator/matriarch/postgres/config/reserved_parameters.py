"""The parameters that users cannot change, each with the reason shown to them.

Matriarch's guarantees depend on these keeping the values that it sets. Each reason completes the message that
`refusal()` builds.
"""

from __future__ import annotations

from collections.abc import Mapping
from types import MappingProxyType

GROUPS: tuple[tuple[str, tuple[str, ...]], ...] = (
    (
        "it stays on, because an acknowledged write must be on disk",
        ("fsync", "full_page_writes", "data_checksums"),
    ),
    (
        "it stays on, because a failover could otherwise lose acknowledged writes; a session may lower it for itself",
        ("synchronous_commit",),
    ),
    (
        "it hides damaged data, and damage must stop the instance",
        ("data_sync_retry", "ignore_checksum_failure", "ignore_invalid_pages", "zero_damaged_pages"),
    ),
    (
        "it is always logical, so logical replication needs no setting",
        ("wal_level",),
    ),
    (
        "replication and failover depend on it; use spec.replication",
        (
            "hot_standby",
            "hot_standby_feedback",
            "idle_replication_slot_timeout",
            "primary_conninfo",
            "primary_slot_name",
            "recovery_min_apply_delay",
            "sync_replication_slots",
            "synchronized_standby_slots",
            "synchronous_standby_names",
            "wal_log_hints",
            "wal_receiver_create_temp_slot",
            "wal_receiver_status_interval",
            "wal_receiver_timeout",
            "wal_retrieve_retry_interval",
            "wal_sender_timeout",
        ),
    ),
    (
        "the agent manages recovery; create a Restore for point-in-time recovery",
        (
            "archive_cleanup_command",
            "recovery_end_command",
            "recovery_target",
            "recovery_target_action",
            "recovery_target_inclusive",
            "recovery_target_lsn",
            "recovery_target_name",
            "recovery_target_time",
            "recovery_target_timeline",
            "recovery_target_xid",
            "restore_command",
        ),
    ),
    (
        "the agent reads the process title to see what recovery is waiting for",
        ("update_process_title",),
    ),
    (
        "WAL archiving depends on it; use spec.backup.walArchive",
        ("archive_command", "archive_library", "archive_mode"),
    ),
    (
        "clients and instances rely on it to connect",
        (
            "bonjour",
            "bonjour_name",
            "cluster_name",
            "listen_addresses",
            "port",
            "unix_socket_directories",
            "unix_socket_group",
            "unix_socket_permissions",
        ),
    ),
    (
        "the operator configures TLS and authentication",
        (
            "gss_accept_delegation",
            "krb_caseins_users",
            "krb_server_keyfile",
            "oauth_validator_libraries",
            "password_encryption",
            "ssl",
            "ssl_ca_file",
            "ssl_cert_file",
            "ssl_crl_dir",
            "ssl_crl_file",
            "ssl_dh_params_file",
            "ssl_key_file",
            "ssl_passphrase_command",
            "ssl_passphrase_command_supports_reload",
            "ssl_prefer_server_ciphers",
        ),
    ),
    (
        "file locations in the container are fixed",
        (
            "config_file",
            "data_directory",
            "dynamic_library_path",
            "extension_control_path",
            "external_pid_file",
            "hba_file",
            "ident_file",
            "jit_provider",
            "stats_temp_directory",
        ),
    ),
    (
        "the agent decides when PostgreSQL restarts and with which settings",
        ("allow_alter_system", "exit_on_error", "restart_after_crash"),
    ),
    (
        "logs go to the container's output",
        (
            "event_source",
            "log_destination",
            "log_directory",
            "log_file_mode",
            "log_filename",
            "log_rotation_age",
            "log_rotation_size",
            "log_truncate_on_rotation",
            "logging_collector",
            "syslog_facility",
            "syslog_ident",
            "syslog_sequence_numbers",
            "syslog_split_messages",
        ),
    ),
)

OWNED: Mapping[str, str] = MappingProxyType({name: reason for reason, names in GROUPS for name in names})
"""Maps each lowercase parameter name to the reason why users cannot change it."""

_ON = (
    "fsync",
    "full_page_writes",
    "hot_standby",
    "hot_standby_feedback",
    "recovery_target_inclusive",
    "ssl",
    "ssl_prefer_server_ciphers",
    "sync_replication_slots",
    "synchronous_commit",
    "syslog_sequence_numbers",
    "syslog_split_messages",
    "update_process_title",
    "wal_log_hints",
)
_OFF = (
    "allow_alter_system",
    "bonjour",
    "data_sync_retry",
    "exit_on_error",
    "gss_accept_delegation",
    "ignore_checksum_failure",
    "ignore_invalid_pages",
    "krb_caseins_users",
    "log_truncate_on_rotation",
    "logging_collector",
    "restart_after_crash",
    "ssl_passphrase_command_supports_reload",
    "wal_receiver_create_temp_slot",
    "zero_damaged_pages",
)
_EMPTY = (
    "archive_cleanup_command",
    "archive_library",
    "bonjour_name",
    "oauth_validator_libraries",
    "recovery_end_command",
    "recovery_target",
    "recovery_target_lsn",
    "recovery_target_name",
    "recovery_target_time",
    "recovery_target_xid",
    "restore_command",
    "ssl_crl_dir",
    "ssl_crl_file",
    "ssl_dh_params_file",
    "ssl_passphrase_command",
    "unix_socket_group",
)
IN_FORCE: Mapping[str, str] = {
    **dict.fromkeys(_ON, "on"),
    **dict.fromkeys(_OFF, "off"),
    **dict.fromkeys(_EMPTY, ""),
    "archive_mode": "always",
    "dynamic_library_path": "$libdir",
    "event_source": "PostgreSQL",
    "extension_control_path": "$system",
    "idle_replication_slot_timeout": "0",
    "jit_provider": "llvmjit",
    "listen_addresses": "*",
    "log_destination": "stderr",
    "log_directory": "log",
    "log_file_mode": "0600",
    "log_filename": "postgresql-%Y-%m-%d_%H%M%S.log",
    "log_rotation_age": "1d",
    "log_rotation_size": "10MB",
    "password_encryption": "scram-sha-256",
    "port": "5432",
    "recovery_min_apply_delay": "0",
    "recovery_target_action": "pause",
    "recovery_target_timeline": "latest",
    "syslog_facility": "local0",
    "syslog_ident": "postgres",
    "unix_socket_permissions": "0700",
    "wal_level": "logical",
    "wal_receiver_status_interval": "1s",
    "wal_receiver_timeout": "1min",
    "wal_retrieve_retry_interval": "100ms",
    "wal_sender_timeout": "1min",
}
"""The values on an ordinary replica of a cluster that archives WAL, as `SHOW` prints them.

A spec may repeat them. That has no effect: agents do not receive them, and still deviate where they must, as on a
delayed replica. Paths in the container and values that differ between instances are left out.
"""
ALSO_IN_FORCE: Mapping[str, str] = {
    "archive_mode": "on",  # `always` includes it
    "wal_level": "replica",  # `logical` includes it
    "wal_sender_timeout": "5s",  # between instances
}
LOG_FILE_SETTINGS = (
    "log_directory",
    "log_file_mode",
    "log_filename",
    "log_rotation_age",
    "log_rotation_size",
    "log_truncate_on_rotation",
)
"""Accepted at any valid value, because PostgreSQL ignores them while `logging_collector` is off."""

MIN_REPLICATION_LIMIT = 20


def without_low_limits(parameters: Mapping[str, str]) -> dict[str, str]:
    """Drop replication limits that are too low for a cluster, such as PostgreSQL's 10. The higher defaults apply."""
    too_low = {str(number) for number in range(1, MIN_REPLICATION_LIMIT)}
    limits = ("max_wal_senders", "max_replication_slots")
    return {name: value for name, value in parameters.items() if name not in limits or value not in too_low}


def refusal(name: str) -> str:
    """Return the error message for a user who set `name`. The API server's validation uses the same text."""
    alternative = f", or set it to {IN_FORCE[name]}" if IN_FORCE.get(name) else ""
    return f"parameter {name} is managed by Matriarch: {OWNED[name]}. Remove it from parameters{alternative}"
