# Generated from operator/matriarch/api/cluster/spec.py by `make generate`. Change it there.
{{- if .Values.crds.enabled }}
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: databaseclusters.matriarch.dev
  labels:
    {{- include "matriarch.labels" . | nindent 4 }}
  {{- if .Values.crds.keep }}
  annotations:
    helm.sh/resource-policy: keep
  {{- end }}
spec:
  group: matriarch.dev
  names:
    kind: DatabaseCluster
    listKind: DatabaseClusterList
    plural: databaseclusters
    singular: databasecluster
    shortNames:
      - dbc
    categories:
      - database
  scope: Namespaced
  versions:
    - name: v1alpha1
      served: true
      storage: true
      additionalPrinterColumns:
        - name: Ready
          type: string
          jsonPath: .status.conditions[?(@.type=='Ready')].status
        - name: Status
          type: string
          jsonPath: .status.phase
        - name: Primary
          type: string
          jsonPath: .status.primary
        - name: Instances
          type: integer
          jsonPath: .status.readyInstances
        - name: Last Backup
          type: date
          jsonPath: .status.backup.lastSuccessAt
        - name: Age
          type: date
          jsonPath: .metadata.creationTimestamp
        - name: Wanted
          type: integer
          jsonPath: .spec.instances
          priority: 1
        - name: Version
          type: string
          jsonPath: .status.postgresVersion
          priority: 1
        - name: Message
          type: string
          jsonPath: .status.conditions[?(@.type=='Ready')].message
          priority: 1
      schema:
        openAPIV3Schema:
          type: object
          description: 'A PostgreSQL cluster: one primary, its replicas, and where its backups go.'
          required:
            - spec
          properties:
            apiVersion:
              type: string
            kind:
              type: string
            metadata:
              type: object
              properties:
                name:
                  type: string
                  maxLength: 63
                generateName:
                  type: string
            spec:
              description: The wanted cluster.
              required:
                - version
                - instances
                - storage
              type: object
              x-kubernetes-validations:
                - fieldPath: .engine
                  message: 'engine sqlite is not yet supported: use postgresql'
                  rule: '!has(self.engine) || self.engine != ''sqlite'''
                - fieldPath: .engine
                  message: 'engine cannot change: make a new cluster and move the data'
                  rule: '(has(self.engine) ? self.engine : ''postgresql'') == (has(oldSelf.engine) ? oldSelf.engine : ''postgresql'')'
                - fieldPath: .version
                  message: 'version is not known: this release runs 17. Write version: "17"'
                  messageExpression: '''version '' + string(self.version) + '' is not known: this release runs 17. Write version:
                    "17"'''
                  rule: string(self.version) in ['17']
                - fieldPath: .replication.sync.number
                  message: 'sync.number must be below instances, because a write can wait for the other instances only: lower
                    sync.number or raise instances'
                  rule: '!has(self.replication) || !has(self.replication.sync) || !has(self.replication.sync.number) || self.replication.sync.number
                    < self.instances'
                - fieldPath: .replication.delayed
                  message: 'too many instances are delayed: beside the primary, sync.number instances must not be, because
                    delayed ones acknowledge nothing and are never primary; raise instances or delay fewer'
                  rule: '!has(self.replication) || !has(self.replication.delayed) || self.replication.delayed.size() == 0
                    || (has(self.replication.sync) && has(self.replication.sync.number) ? self.replication.sync.number : 0)
                    + self.replication.delayed.size() < self.instances'
                - fieldPath: .replication.cascading
                  message: 'too many instances cascade: beside the primary, sync.number instances (at least one) must be neither
                    cascading nor delayed, because those acknowledge nothing and are never primary; raise instances or let
                    fewer cascade'
                  rule: '!has(self.replication) || !has(self.replication.cascading) || self.replication.cascading.size() ==
                    0 || (has(self.replication.sync) && has(self.replication.sync.number) ? self.replication.sync.number :
                    1) + (has(self.replication.delayed) ? self.replication.delayed.size() : 0) + self.replication.cascading.size()
                    < self.instances'
                - fieldPath: .bootstrap
                  message: 'bootstrap.database cannot change, because it was made when the cluster was born: put the old value
                    back'
                  rule: '(has(self.bootstrap) && has(self.bootstrap.database) ? self.bootstrap.database : ''app'') == (has(oldSelf.bootstrap)
                    && has(oldSelf.bootstrap.database) ? oldSelf.bootstrap.database : ''app'')'
                - fieldPath: .bootstrap
                  message: 'bootstrap.owner cannot change, because it was made when the cluster was born: put the old value
                    back'
                  rule: '(has(self.bootstrap) && has(self.bootstrap.owner) ? self.bootstrap.owner : ''app'') == (has(oldSelf.bootstrap)
                    && has(oldSelf.bootstrap.owner) ? oldSelf.bootstrap.owner : ''app'')'
                - fieldPath: .replica
                  message: 'replica cannot be removed while it is enabled, because the cluster follows its source: set replica.enabled:
                    false with a promotionToken first'
                  rule: '!has(oldSelf.replica) || !oldSelf.replica.enabled || has(self.replica)'
                - fieldPath: .parameters
                  message: parameter names are written in lower case with at most one dot, as in work_mem and pgaudit.log
                  rule: '!has(self.parameters) || self.parameters.all(name, name.matches(''^[a-z_][a-z0-9_]*([.][a-z_][a-z0-9_]*)?$''))'
                - fieldPath: .parameters
                  message: 'parameter fsync belongs to Matriarch: it stays on, because an acknowledged write must be on disk.
                    Remove it from parameters'
                  rule: '!has(self.parameters) || !(''fsync'' in self.parameters)'
                - fieldPath: .parameters
                  message: 'parameter full_page_writes belongs to Matriarch: it stays on, because an acknowledged write must
                    be on disk. Remove it from parameters'
                  rule: '!has(self.parameters) || !(''full_page_writes'' in self.parameters)'
                - fieldPath: .parameters
                  message: 'parameter data_checksums belongs to Matriarch: it stays on, because an acknowledged write must
                    be on disk. Remove it from parameters'
                  rule: '!has(self.parameters) || !(''data_checksums'' in self.parameters)'
                - fieldPath: .parameters
                  message: 'parameter synchronous_commit belongs to Matriarch: it stays on, because a failover would lose
                    writes acknowledged under less; a session may lower it for itself. Remove it from parameters'
                  rule: '!has(self.parameters) || !(''synchronous_commit'' in self.parameters)'
                - fieldPath: .parameters
                  message: 'parameter data_sync_retry belongs to Matriarch: it hides damaged data, and damage must stop the
                    instance. Remove it from parameters'
                  rule: '!has(self.parameters) || !(''data_sync_retry'' in self.parameters)'
                - fieldPath: .parameters
                  message: 'parameter ignore_checksum_failure belongs to Matriarch: it hides damaged data, and damage must
                    stop the instance. Remove it from parameters'
                  rule: '!has(self.parameters) || !(''ignore_checksum_failure'' in self.parameters)'
                - fieldPath: .parameters
                  message: 'parameter ignore_invalid_pages belongs to Matriarch: it hides damaged data, and damage must stop
                    the instance. Remove it from parameters'
                  rule: '!has(self.parameters) || !(''ignore_invalid_pages'' in self.parameters)'
                - fieldPath: .parameters
                  message: 'parameter zero_damaged_pages belongs to Matriarch: it hides damaged data, and damage must stop
                    the instance. Remove it from parameters'
                  rule: '!has(self.parameters) || !(''zero_damaged_pages'' in self.parameters)'
                - fieldPath: .parameters
                  message: 'parameter hot_standby belongs to Matriarch: replication and failover are built on it; use spec.replication.
                    Remove it from parameters'
                  rule: '!has(self.parameters) || !(''hot_standby'' in self.parameters)'
                - fieldPath: .parameters
                  message: 'parameter hot_standby_feedback belongs to Matriarch: replication and failover are built on it;
                    use spec.replication. Remove it from parameters'
                  rule: '!has(self.parameters) || !(''hot_standby_feedback'' in self.parameters)'
                - fieldPath: .parameters
                  message: 'parameter max_slot_wal_keep_size belongs to Matriarch: replication and failover are built on it;
                    use spec.replication. Remove it from parameters'
                  rule: '!has(self.parameters) || !(''max_slot_wal_keep_size'' in self.parameters)'
                - fieldPath: .parameters
                  message: 'parameter primary_conninfo belongs to Matriarch: replication and failover are built on it; use
                    spec.replication. Remove it from parameters'
                  rule: '!has(self.parameters) || !(''primary_conninfo'' in self.parameters)'
                - fieldPath: .parameters
                  message: 'parameter primary_slot_name belongs to Matriarch: replication and failover are built on it; use
                    spec.replication. Remove it from parameters'
                  rule: '!has(self.parameters) || !(''primary_slot_name'' in self.parameters)'
                - fieldPath: .parameters
                  message: 'parameter recovery_min_apply_delay belongs to Matriarch: replication and failover are built on
                    it; use spec.replication. Remove it from parameters'
                  rule: '!has(self.parameters) || !(''recovery_min_apply_delay'' in self.parameters)'
                - fieldPath: .parameters
                  message: 'parameter sync_replication_slots belongs to Matriarch: replication and failover are built on it;
                    use spec.replication. Remove it from parameters'
                  rule: '!has(self.parameters) || !(''sync_replication_slots'' in self.parameters)'
                - fieldPath: .parameters
                  message: 'parameter synchronized_standby_slots belongs to Matriarch: replication and failover are built
                    on it; use spec.replication. Remove it from parameters'
                  rule: '!has(self.parameters) || !(''synchronized_standby_slots'' in self.parameters)'
                - fieldPath: .parameters
                  message: 'parameter synchronous_standby_names belongs to Matriarch: replication and failover are built on
                    it; use spec.replication. Remove it from parameters'
                  rule: '!has(self.parameters) || !(''synchronous_standby_names'' in self.parameters)'
                - fieldPath: .parameters
                  message: 'parameter wal_level belongs to Matriarch: replication and failover are built on it; use spec.replication.
                    Remove it from parameters'
                  rule: '!has(self.parameters) || !(''wal_level'' in self.parameters)'
                - fieldPath: .parameters
                  message: 'parameter wal_log_hints belongs to Matriarch: replication and failover are built on it; use spec.replication.
                    Remove it from parameters'
                  rule: '!has(self.parameters) || !(''wal_log_hints'' in self.parameters)'
                - fieldPath: .parameters
                  message: 'parameter wal_receiver_create_temp_slot belongs to Matriarch: replication and failover are built
                    on it; use spec.replication. Remove it from parameters'
                  rule: '!has(self.parameters) || !(''wal_receiver_create_temp_slot'' in self.parameters)'
                - fieldPath: .parameters
                  message: 'parameter wal_receiver_status_interval belongs to Matriarch: replication and failover are built
                    on it; use spec.replication. Remove it from parameters'
                  rule: '!has(self.parameters) || !(''wal_receiver_status_interval'' in self.parameters)'
                - fieldPath: .parameters
                  message: 'parameter wal_receiver_timeout belongs to Matriarch: replication and failover are built on it;
                    use spec.replication. Remove it from parameters'
                  rule: '!has(self.parameters) || !(''wal_receiver_timeout'' in self.parameters)'
                - fieldPath: .parameters
                  message: 'parameter wal_retrieve_retry_interval belongs to Matriarch: replication and failover are built
                    on it; use spec.replication. Remove it from parameters'
                  rule: '!has(self.parameters) || !(''wal_retrieve_retry_interval'' in self.parameters)'
                - fieldPath: .parameters
                  message: 'parameter wal_sender_timeout belongs to Matriarch: replication and failover are built on it; use
                    spec.replication. Remove it from parameters'
                  rule: '!has(self.parameters) || !(''wal_sender_timeout'' in self.parameters)'
                - fieldPath: .parameters
                  message: 'parameter archive_cleanup_command belongs to Matriarch: recovery is run by the agent; make a Restore
                    to go back in time. Remove it from parameters'
                  rule: '!has(self.parameters) || !(''archive_cleanup_command'' in self.parameters)'
                - fieldPath: .parameters
                  message: 'parameter recovery_end_command belongs to Matriarch: recovery is run by the agent; make a Restore
                    to go back in time. Remove it from parameters'
                  rule: '!has(self.parameters) || !(''recovery_end_command'' in self.parameters)'
                - fieldPath: .parameters
                  message: 'parameter recovery_target belongs to Matriarch: recovery is run by the agent; make a Restore to
                    go back in time. Remove it from parameters'
                  rule: '!has(self.parameters) || !(''recovery_target'' in self.parameters)'
                - fieldPath: .parameters
                  message: 'parameter recovery_target_action belongs to Matriarch: recovery is run by the agent; make a Restore
                    to go back in time. Remove it from parameters'
                  rule: '!has(self.parameters) || !(''recovery_target_action'' in self.parameters)'
                - fieldPath: .parameters
                  message: 'parameter recovery_target_inclusive belongs to Matriarch: recovery is run by the agent; make a
                    Restore to go back in time. Remove it from parameters'
                  rule: '!has(self.parameters) || !(''recovery_target_inclusive'' in self.parameters)'
                - fieldPath: .parameters
                  message: 'parameter recovery_target_lsn belongs to Matriarch: recovery is run by the agent; make a Restore
                    to go back in time. Remove it from parameters'
                  rule: '!has(self.parameters) || !(''recovery_target_lsn'' in self.parameters)'
                - fieldPath: .parameters
                  message: 'parameter recovery_target_name belongs to Matriarch: recovery is run by the agent; make a Restore
                    to go back in time. Remove it from parameters'
                  rule: '!has(self.parameters) || !(''recovery_target_name'' in self.parameters)'
                - fieldPath: .parameters
                  message: 'parameter recovery_target_time belongs to Matriarch: recovery is run by the agent; make a Restore
                    to go back in time. Remove it from parameters'
                  rule: '!has(self.parameters) || !(''recovery_target_time'' in self.parameters)'
                - fieldPath: .parameters
                  message: 'parameter recovery_target_timeline belongs to Matriarch: recovery is run by the agent; make a
                    Restore to go back in time. Remove it from parameters'
                  rule: '!has(self.parameters) || !(''recovery_target_timeline'' in self.parameters)'
                - fieldPath: .parameters
                  message: 'parameter recovery_target_xid belongs to Matriarch: recovery is run by the agent; make a Restore
                    to go back in time. Remove it from parameters'
                  rule: '!has(self.parameters) || !(''recovery_target_xid'' in self.parameters)'
                - fieldPath: .parameters
                  message: 'parameter restore_command belongs to Matriarch: recovery is run by the agent; make a Restore to
                    go back in time. Remove it from parameters'
                  rule: '!has(self.parameters) || !(''restore_command'' in self.parameters)'
                - fieldPath: .parameters
                  message: 'parameter update_process_title belongs to Matriarch: the agent sees by it what a recovery waits
                    for. Remove it from parameters'
                  rule: '!has(self.parameters) || !(''update_process_title'' in self.parameters)'
                - fieldPath: .parameters
                  message: 'parameter archive_command belongs to Matriarch: the WAL archive is run by Matriarch; use spec.backup.
                    Remove it from parameters'
                  rule: '!has(self.parameters) || !(''archive_command'' in self.parameters)'
                - fieldPath: .parameters
                  message: 'parameter archive_library belongs to Matriarch: the WAL archive is run by Matriarch; use spec.backup.
                    Remove it from parameters'
                  rule: '!has(self.parameters) || !(''archive_library'' in self.parameters)'
                - fieldPath: .parameters
                  message: 'parameter archive_mode belongs to Matriarch: the WAL archive is run by Matriarch; use spec.backup.
                    Remove it from parameters'
                  rule: '!has(self.parameters) || !(''archive_mode'' in self.parameters)'
                - fieldPath: .parameters
                  message: 'parameter archive_timeout belongs to Matriarch: the WAL archive is run by Matriarch; use spec.backup.
                    Remove it from parameters'
                  rule: '!has(self.parameters) || !(''archive_timeout'' in self.parameters)'
                - fieldPath: .parameters
                  message: 'parameter bonjour belongs to Matriarch: clients and instances find each other by it. Remove it
                    from parameters'
                  rule: '!has(self.parameters) || !(''bonjour'' in self.parameters)'
                - fieldPath: .parameters
                  message: 'parameter bonjour_name belongs to Matriarch: clients and instances find each other by it. Remove
                    it from parameters'
                  rule: '!has(self.parameters) || !(''bonjour_name'' in self.parameters)'
                - fieldPath: .parameters
                  message: 'parameter cluster_name belongs to Matriarch: clients and instances find each other by it. Remove
                    it from parameters'
                  rule: '!has(self.parameters) || !(''cluster_name'' in self.parameters)'
                - fieldPath: .parameters
                  message: 'parameter listen_addresses belongs to Matriarch: clients and instances find each other by it.
                    Remove it from parameters'
                  rule: '!has(self.parameters) || !(''listen_addresses'' in self.parameters)'
                - fieldPath: .parameters
                  message: 'parameter port belongs to Matriarch: clients and instances find each other by it. Remove it from
                    parameters'
                  rule: '!has(self.parameters) || !(''port'' in self.parameters)'
                - fieldPath: .parameters
                  message: 'parameter unix_socket_directories belongs to Matriarch: clients and instances find each other
                    by it. Remove it from parameters'
                  rule: '!has(self.parameters) || !(''unix_socket_directories'' in self.parameters)'
                - fieldPath: .parameters
                  message: 'parameter unix_socket_group belongs to Matriarch: clients and instances find each other by it.
                    Remove it from parameters'
                  rule: '!has(self.parameters) || !(''unix_socket_group'' in self.parameters)'
                - fieldPath: .parameters
                  message: 'parameter unix_socket_permissions belongs to Matriarch: clients and instances find each other
                    by it. Remove it from parameters'
                  rule: '!has(self.parameters) || !(''unix_socket_permissions'' in self.parameters)'
                - fieldPath: .parameters
                  message: 'parameter gss_accept_delegation belongs to Matriarch: certificates and logins are managed by Matriarch.
                    Remove it from parameters'
                  rule: '!has(self.parameters) || !(''gss_accept_delegation'' in self.parameters)'
                - fieldPath: .parameters
                  message: 'parameter krb_caseins_users belongs to Matriarch: certificates and logins are managed by Matriarch.
                    Remove it from parameters'
                  rule: '!has(self.parameters) || !(''krb_caseins_users'' in self.parameters)'
                - fieldPath: .parameters
                  message: 'parameter krb_server_keyfile belongs to Matriarch: certificates and logins are managed by Matriarch.
                    Remove it from parameters'
                  rule: '!has(self.parameters) || !(''krb_server_keyfile'' in self.parameters)'
                - fieldPath: .parameters
                  message: 'parameter password_encryption belongs to Matriarch: certificates and logins are managed by Matriarch.
                    Remove it from parameters'
                  rule: '!has(self.parameters) || !(''password_encryption'' in self.parameters)'
                - fieldPath: .parameters
                  message: 'parameter ssl belongs to Matriarch: certificates and logins are managed by Matriarch. Remove it
                    from parameters'
                  rule: '!has(self.parameters) || !(''ssl'' in self.parameters)'
                - fieldPath: .parameters
                  message: 'parameter ssl_ca_file belongs to Matriarch: certificates and logins are managed by Matriarch.
                    Remove it from parameters'
                  rule: '!has(self.parameters) || !(''ssl_ca_file'' in self.parameters)'
                - fieldPath: .parameters
                  message: 'parameter ssl_cert_file belongs to Matriarch: certificates and logins are managed by Matriarch.
                    Remove it from parameters'
                  rule: '!has(self.parameters) || !(''ssl_cert_file'' in self.parameters)'
                - fieldPath: .parameters
                  message: 'parameter ssl_ciphers belongs to Matriarch: certificates and logins are managed by Matriarch.
                    Remove it from parameters'
                  rule: '!has(self.parameters) || !(''ssl_ciphers'' in self.parameters)'
                - fieldPath: .parameters
                  message: 'parameter ssl_crl_dir belongs to Matriarch: certificates and logins are managed by Matriarch.
                    Remove it from parameters'
                  rule: '!has(self.parameters) || !(''ssl_crl_dir'' in self.parameters)'
                - fieldPath: .parameters
                  message: 'parameter ssl_crl_file belongs to Matriarch: certificates and logins are managed by Matriarch.
                    Remove it from parameters'
                  rule: '!has(self.parameters) || !(''ssl_crl_file'' in self.parameters)'
                - fieldPath: .parameters
                  message: 'parameter ssl_dh_params_file belongs to Matriarch: certificates and logins are managed by Matriarch.
                    Remove it from parameters'
                  rule: '!has(self.parameters) || !(''ssl_dh_params_file'' in self.parameters)'
                - fieldPath: .parameters
                  message: 'parameter ssl_ecdh_curve belongs to Matriarch: certificates and logins are managed by Matriarch.
                    Remove it from parameters'
                  rule: '!has(self.parameters) || !(''ssl_ecdh_curve'' in self.parameters)'
                - fieldPath: .parameters
                  message: 'parameter ssl_key_file belongs to Matriarch: certificates and logins are managed by Matriarch.
                    Remove it from parameters'
                  rule: '!has(self.parameters) || !(''ssl_key_file'' in self.parameters)'
                - fieldPath: .parameters
                  message: 'parameter ssl_max_protocol_version belongs to Matriarch: certificates and logins are managed by
                    Matriarch. Remove it from parameters'
                  rule: '!has(self.parameters) || !(''ssl_max_protocol_version'' in self.parameters)'
                - fieldPath: .parameters
                  message: 'parameter ssl_min_protocol_version belongs to Matriarch: certificates and logins are managed by
                    Matriarch. Remove it from parameters'
                  rule: '!has(self.parameters) || !(''ssl_min_protocol_version'' in self.parameters)'
                - fieldPath: .parameters
                  message: 'parameter ssl_passphrase_command belongs to Matriarch: certificates and logins are managed by
                    Matriarch. Remove it from parameters'
                  rule: '!has(self.parameters) || !(''ssl_passphrase_command'' in self.parameters)'
                - fieldPath: .parameters
                  message: 'parameter ssl_passphrase_command_supports_reload belongs to Matriarch: certificates and logins
                    are managed by Matriarch. Remove it from parameters'
                  rule: '!has(self.parameters) || !(''ssl_passphrase_command_supports_reload'' in self.parameters)'
                - fieldPath: .parameters
                  message: 'parameter ssl_prefer_server_ciphers belongs to Matriarch: certificates and logins are managed
                    by Matriarch. Remove it from parameters'
                  rule: '!has(self.parameters) || !(''ssl_prefer_server_ciphers'' in self.parameters)'
                - fieldPath: .parameters
                  message: 'parameter config_file belongs to Matriarch: files have their fixed places in the container. Remove
                    it from parameters'
                  rule: '!has(self.parameters) || !(''config_file'' in self.parameters)'
                - fieldPath: .parameters
                  message: 'parameter data_directory belongs to Matriarch: files have their fixed places in the container.
                    Remove it from parameters'
                  rule: '!has(self.parameters) || !(''data_directory'' in self.parameters)'
                - fieldPath: .parameters
                  message: 'parameter dynamic_library_path belongs to Matriarch: files have their fixed places in the container.
                    Remove it from parameters'
                  rule: '!has(self.parameters) || !(''dynamic_library_path'' in self.parameters)'
                - fieldPath: .parameters
                  message: 'parameter external_pid_file belongs to Matriarch: files have their fixed places in the container.
                    Remove it from parameters'
                  rule: '!has(self.parameters) || !(''external_pid_file'' in self.parameters)'
                - fieldPath: .parameters
                  message: 'parameter hba_file belongs to Matriarch: files have their fixed places in the container. Remove
                    it from parameters'
                  rule: '!has(self.parameters) || !(''hba_file'' in self.parameters)'
                - fieldPath: .parameters
                  message: 'parameter ident_file belongs to Matriarch: files have their fixed places in the container. Remove
                    it from parameters'
                  rule: '!has(self.parameters) || !(''ident_file'' in self.parameters)'
                - fieldPath: .parameters
                  message: 'parameter jit_provider belongs to Matriarch: files have their fixed places in the container. Remove
                    it from parameters'
                  rule: '!has(self.parameters) || !(''jit_provider'' in self.parameters)'
                - fieldPath: .parameters
                  message: 'parameter stats_temp_directory belongs to Matriarch: files have their fixed places in the container.
                    Remove it from parameters'
                  rule: '!has(self.parameters) || !(''stats_temp_directory'' in self.parameters)'
                - fieldPath: .parameters
                  message: 'parameter allow_alter_system belongs to Matriarch: the agent decides when PostgreSQL restarts
                    and with which settings. Remove it from parameters'
                  rule: '!has(self.parameters) || !(''allow_alter_system'' in self.parameters)'
                - fieldPath: .parameters
                  message: 'parameter exit_on_error belongs to Matriarch: the agent decides when PostgreSQL restarts and with
                    which settings. Remove it from parameters'
                  rule: '!has(self.parameters) || !(''exit_on_error'' in self.parameters)'
                - fieldPath: .parameters
                  message: 'parameter restart_after_crash belongs to Matriarch: the agent decides when PostgreSQL restarts
                    and with which settings. Remove it from parameters'
                  rule: '!has(self.parameters) || !(''restart_after_crash'' in self.parameters)'
                - fieldPath: .parameters
                  message: 'parameter event_source belongs to Matriarch: logs go to the container''s output. Remove it from
                    parameters'
                  rule: '!has(self.parameters) || !(''event_source'' in self.parameters)'
                - fieldPath: .parameters
                  message: 'parameter log_destination belongs to Matriarch: logs go to the container''s output. Remove it
                    from parameters'
                  rule: '!has(self.parameters) || !(''log_destination'' in self.parameters)'
                - fieldPath: .parameters
                  message: 'parameter log_directory belongs to Matriarch: logs go to the container''s output. Remove it from
                    parameters'
                  rule: '!has(self.parameters) || !(''log_directory'' in self.parameters)'
                - fieldPath: .parameters
                  message: 'parameter log_file_mode belongs to Matriarch: logs go to the container''s output. Remove it from
                    parameters'
                  rule: '!has(self.parameters) || !(''log_file_mode'' in self.parameters)'
                - fieldPath: .parameters
                  message: 'parameter log_filename belongs to Matriarch: logs go to the container''s output. Remove it from
                    parameters'
                  rule: '!has(self.parameters) || !(''log_filename'' in self.parameters)'
                - fieldPath: .parameters
                  message: 'parameter log_rotation_age belongs to Matriarch: logs go to the container''s output. Remove it
                    from parameters'
                  rule: '!has(self.parameters) || !(''log_rotation_age'' in self.parameters)'
                - fieldPath: .parameters
                  message: 'parameter log_rotation_size belongs to Matriarch: logs go to the container''s output. Remove it
                    from parameters'
                  rule: '!has(self.parameters) || !(''log_rotation_size'' in self.parameters)'
                - fieldPath: .parameters
                  message: 'parameter log_truncate_on_rotation belongs to Matriarch: logs go to the container''s output. Remove
                    it from parameters'
                  rule: '!has(self.parameters) || !(''log_truncate_on_rotation'' in self.parameters)'
                - fieldPath: .parameters
                  message: 'parameter logging_collector belongs to Matriarch: logs go to the container''s output. Remove it
                    from parameters'
                  rule: '!has(self.parameters) || !(''logging_collector'' in self.parameters)'
                - fieldPath: .parameters
                  message: 'parameter syslog_facility belongs to Matriarch: logs go to the container''s output. Remove it
                    from parameters'
                  rule: '!has(self.parameters) || !(''syslog_facility'' in self.parameters)'
                - fieldPath: .parameters
                  message: 'parameter syslog_ident belongs to Matriarch: logs go to the container''s output. Remove it from
                    parameters'
                  rule: '!has(self.parameters) || !(''syslog_ident'' in self.parameters)'
                - fieldPath: .parameters
                  message: 'parameter syslog_sequence_numbers belongs to Matriarch: logs go to the container''s output. Remove
                    it from parameters'
                  rule: '!has(self.parameters) || !(''syslog_sequence_numbers'' in self.parameters)'
                - fieldPath: .parameters
                  message: 'parameter syslog_split_messages belongs to Matriarch: logs go to the container''s output. Remove
                    it from parameters'
                  rule: '!has(self.parameters) || !(''syslog_split_messages'' in self.parameters)'
              properties:
                engine:
                  description: '`postgresql` if absent. Cannot change.'
                  enum:
                    - postgresql
                    - sqlite
                  type: string
                version:
                  description: 'Major version of PostgreSQL: `"17"`. The minor version comes with the operator''s image.'
                  maxLength: 16
                  x-kubernetes-int-or-string: true
                instances:
                  description: One primary and `instances` - 1 replicas.
                  maximum: 9
                  minimum: 1
                  type: integer
                primary:
                  description: The instance that should be primary. Changing it is a planned switchover; after a failover
                    it is not enforced again until it changes.
                  maxLength: 42
                  minLength: 3
                  pattern: ^[a-z]([-a-z0-9]*[a-z0-9])?-[1-9]$
                  type: string
                replication:
                  description: How instances copy each other.
                  type: object
                  x-kubernetes-validations:
                    - fieldPath: .mode
                      message: 'replication mode master-master is not yet supported: use primary-replica'
                      rule: '!has(self.mode) || self.mode != ''master-master'''
                    - fieldPath: .mode
                      message: 'replication mode cluster is not yet supported: use primary-replica'
                      rule: '!has(self.mode) || self.mode != ''cluster'''
                    - fieldPath: .cascading
                      message: 'a cascading replica streams from one that votes: an upstream can be neither cascading, which
                        rules out itself, nor delayed, and a delayed replica cannot cascade; name another upstream, or none'
                      rule: '!has(self.cascading) || self.cascading.all(c, (!has(c.upstream) || !self.cascading.exists(o,
                        o.instance == c.upstream)) && (!has(self.delayed) || !self.delayed.exists(d, d.instance == c.instance
                        || (has(c.upstream) && d.instance == c.upstream))))'
                  properties:
                    mode:
                      description: '`primary-replica` if absent; `master-slave` is its older name.'
                      enum:
                        - primary-replica
                        - master-slave
                        - master-master
                        - cluster
                      type: string
                    sync:
                      description: How many replicas must have a commit on disk before it is acknowledged.
                      type: object
                      x-kubernetes-validations:
                        - fieldPath: .mode
                          message: 'sync.mode async waits for no replica: remove number and durability, or write mode: quorum'
                          rule: '!has(self.mode) || self.mode != ''async'' || !(has(self.number) || has(self.durability))'
                      properties:
                        mode:
                          description: '`quorum` if absent: a commit waits until `number` replicas have it, and no failover
                            loses it. `async`: no commit waits; a failover may lose the newest writes, comes after 15 s, and
                            the primary stops after 10 s without the API server. May be changed at any time.'
                          enum:
                            - quorum
                            - async
                          type: string
                        number:
                          description: How many replicas; half of `instances`, rounded down, if absent.
                          maximum: 8
                          minimum: 1
                          type: integer
                        durability:
                          description: '`required`: with too few replicas writes wait. `preferred`: the primary goes on with
                            those that are there, or alone, and says so. If absent, `required` with three or more instances
                            that are neither delayed nor cascading, and `preferred` with two.'
                          enum:
                            - required
                            - preferred
                          type: string
                    priorities:
                      description: Which instance is preferred as primary; all alike if absent.
                      maxItems: 9
                      type: array
                      x-kubernetes-list-map-keys:
                        - instance
                      x-kubernetes-list-type: map
                      items:
                        description: How much an instance is wanted as primary, among those that hold the same data.
                        required:
                          - instance
                          - priority
                        type: object
                        properties:
                          instance:
                            description: '`<cluster>-N`.'
                            maxLength: 42
                            minLength: 3
                            pattern: ^[a-z]([-a-z0-9]*[a-z0-9])?-[1-9]$
                            type: string
                          priority:
                            description: 'Higher wins; 100 if absent. Never outweighs data: the replica with the most data
                              wins first.'
                            maximum: 1000
                            minimum: 0
                            type: integer
                    delayed:
                      description: Which replicas stay behind; none if absent.
                      maxItems: 8
                      type: array
                      x-kubernetes-list-map-keys:
                        - instance
                      x-kubernetes-list-type: map
                      items:
                        description: A replica that stays behind on purpose, to look at, or to take back, what a mistake destroyed.
                        required:
                          - instance
                          - delaySeconds
                        type: object
                        properties:
                          instance:
                            description: '`<cluster>-N`. It is never primary, acknowledges nothing, and serves no reads of
                              the Services.'
                            maxLength: 42
                            minLength: 3
                            pattern: ^[a-z]([-a-z0-9]*[a-z0-9])?-[1-9]$
                            type: string
                          delaySeconds:
                            description: How long after its commit a change is replayed; the WAL of that time must fit on
                              the volumes.
                            maximum: 604800
                            minimum: 1
                            type: integer
                    cascading:
                      description: 'Which replicas stream from another replica; none if absent: all stream from the primary.'
                      maxItems: 7
                      type: array
                      x-kubernetes-list-map-keys:
                        - instance
                      x-kubernetes-list-type: map
                      items:
                        description: A replica that streams from another replica, which saves the primary the work.
                        required:
                          - instance
                        type: object
                        properties:
                          instance:
                            description: '`<cluster>-N`. It is never primary and acknowledges nothing; the Services for reading
                              lead to it.'
                            maxLength: 42
                            minLength: 3
                            pattern: ^[a-z]([-a-z0-9]*[a-z0-9])?-[1-9]$
                            type: string
                          upstream:
                            description: The replica that it streams from, as long as that streams from the primary; one that
                              votes if absent.
                            maxLength: 42
                            minLength: 3
                            pattern: ^[a-z]([-a-z0-9]*[a-z0-9])?-[1-9]$
                            type: string
                    healthCheck:
                      description: How often the controller looks at each instance by itself. Failover never waits for it.
                      type: object
                      x-kubernetes-validations:
                        - message: 'timeoutMilliseconds (5000 if absent) must not exceed intervalMilliseconds (10000 if absent):
                            a look must end before the next begins'
                          rule: '(has(self.timeoutMilliseconds) ? self.timeoutMilliseconds : 5000) <= (has(self.intervalMilliseconds)
                            ? self.intervalMilliseconds : 10000)'
                      properties:
                        intervalMilliseconds:
                          description: 10000 if absent.
                          maximum: 600000
                          minimum: 1000
                          type: integer
                        timeoutMilliseconds:
                          description: 5000 if absent; more than 10000 counts as 10000, so that a lost node does not hold
                            up the others.
                          maximum: 60000
                          minimum: 100
                          type: integer
                    syncIntervalMilliseconds:
                      description: How often each replica's progress is checked and reported; 30000 if absent. PostgreSQL
                        streams all the time.
                      maximum: 3600000
                      minimum: 1000
                      type: integer
                    reads:
                      description: '`strict` (if absent): a deposed primary answers no read after a newer one acknowledged
                        a write. `bounded`: such reads may be at most two seconds old, and a failover ends sooner.'
                      enum:
                        - strict
                        - bounded
                      type: string
                replica:
                  description: The other site that this cluster follows, or could; none if absent.
                  required:
                    - enabled
                    - source
                  type: object
                  x-kubernetes-validations:
                    - fieldPath: .source
                      message: 'replica.source names nothing to follow: set host (a server to stream from), archive (its WAL
                        archive), or both'
                      rule: has(self.source.host) || has(self.source.archive) || has(self.promotion)
                    - message: 'promotionToken and promotion belong to enabled: false, because they end following: remove
                        them, or set enabled: false to promote'
                      rule: '!self.enabled || (!has(self.promotionToken) && !has(self.promotion))'
                    - message: 'promotionToken and promotion: forced exclude each other: with the token nothing is lost, so
                        remove promotion; without the source the token is never fulfilled, so remove promotionToken'
                      rule: '!has(self.promotionToken) || !has(self.promotion)'
                    - fieldPath: .promotionToken
                      message: 'promotionToken is not a demotion token: copy status.demotionToken of the demoted cluster whole'
                      rule: '!has(self.promotionToken) || self.promotionToken.matches(''^mt1[.][-_a-zA-Z0-9]+[.][0-9a-f]{8}$'')'
                  properties:
                    enabled:
                      description: 'true: follow the source. A cluster that takes writes is demoted by it. false: be a cluster
                        of its own; one that follows is promoted by it, with `promotionToken` or `promotion`.'
                      type: boolean
                    source:
                      description: 'What is followed: a server, its WAL archive, or both: then the archive has what the server
                        can''t send.'
                      type: object
                      x-kubernetes-validations:
                        - message: 'host and secret go together: the Secret has what opens that server, and an archive has
                            its own'
                          rule: has(self.host) == has(self.secret)
                        - message: 'port, user and sslMode say how host is reached: set host, or remove them'
                          rule: has(self.host) || !(has(self.port) || has(self.user) || has(self.sslMode))
                      properties:
                        host:
                          description: 'Name or address, as the instances reach it: `orders-rw.prod.svc`, or a load balancer
                            in another place. Any PostgreSQL of the same version will do. If absent, only the archive is followed.'
                          maxLength: 253
                          minLength: 1
                          pattern: ^[a-zA-Z0-9]([-.:a-zA-Z0-9]*[a-zA-Z0-9])?$
                          type: string
                        port:
                          description: 5432 if absent.
                          maximum: 65535
                          minimum: 1
                          type: integer
                        user:
                          description: A role that may replicate; `matriarch_replica` if absent, which every cluster of Matriarch's
                            has.
                          maxLength: 63
                          minLength: 1
                          pattern: ^[a-zA-Z_][-a-zA-Z0-9_]*$
                          type: string
                        sslMode:
                          description: '`verify-full` if absent: the certificate must name the host. `verify-ca` where it
                            is reached by another name.'
                          enum:
                            - require
                            - verify-ca
                            - verify-full
                          type: string
                        secret:
                          description: 'Needed with `host`. Holds `ca.crt` and either `tls.crt` and `tls.key` or `password`.
                            A cluster of Matriarch''s has it ready as `<cluster>-replica-tls`: copy that.'
                          required:
                            - name
                          type: object
                          properties:
                            name:
                              description: The Secret's name.
                              maxLength: 253
                              minLength: 1
                              pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
                              type: string
                        archive:
                          description: The folder that the source's `backup.walArchive` writes to. It is only read.
                          required:
                            - cluster
                          type: object
                          x-kubernetes-validations:
                            - message: 'set exactly one of s3 and gcs: the source''s WAL archive is in a bucket'
                              rule: has(self.s3) != has(self.gcs)
                          properties:
                            s3:
                              description: A bucket of any S3 server, to be read.
                              required:
                                - bucket
                              type: object
                              properties:
                                bucket:
                                  description: An existing bucket.
                                  maxLength: 63
                                  minLength: 3
                                  pattern: ^[a-z0-9][-.a-z0-9]*[a-z0-9]$
                                  type: string
                                prefix:
                                  description: Path within the bucket. Every cluster has a folder of its own below it.
                                  maxLength: 256
                                  pattern: ^[-_.=a-zA-Z0-9/]*$
                                  type: string
                                region:
                                  description: '`us-east-1` if absent.'
                                  maxLength: 64
                                  minLength: 1
                                  type: string
                                endpoint:
                                  description: Address of the server; absent for Amazon's own.
                                  maxLength: 512
                                  pattern: ^https?://[^/?#\s]+/?$
                                  type: string
                                forcePathStyle:
                                  description: Puts the bucket into the path instead of the host name; if absent, exactly
                                    when `endpoint` is set.
                                  type: boolean
                                credentials:
                                  description: 'If absent, the role that Amazon gives to the Pods: that of their accounts,
                                    or the node''s.'
                                  required:
                                    - secretName
                                  type: object
                                  properties:
                                    secretName:
                                      description: The Secret's name, in the same namespace.
                                      maxLength: 253
                                      minLength: 1
                                      pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
                                      type: string
                                    accessKeyIdKey:
                                      description: Key within the Secret; `ACCESS_KEY_ID` if absent.
                                      maxLength: 253
                                      minLength: 1
                                      pattern: ^[-._a-zA-Z0-9]+$
                                      type: string
                                    secretAccessKeyKey:
                                      description: Key within the Secret; `SECRET_ACCESS_KEY` if absent.
                                      maxLength: 253
                                      minLength: 1
                                      pattern: ^[-._a-zA-Z0-9]+$
                                      type: string
                                ca:
                                  description: Certificates that the endpoint is checked against instead of the public ones.
                                  required:
                                    - secretName
                                  type: object
                                  properties:
                                    secretName:
                                      description: The Secret's name, in the same namespace.
                                      maxLength: 253
                                      minLength: 1
                                      pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
                                      type: string
                                    key:
                                      description: Key within the Secret; `ca.crt` if absent.
                                      maxLength: 253
                                      minLength: 1
                                      pattern: ^[-._a-zA-Z0-9]+$
                                      type: string
                            gcs:
                              description: A bucket of Google Cloud Storage, to be read.
                              required:
                                - bucket
                              type: object
                              x-kubernetes-validations:
                                - fieldPath: .bucket
                                  message: 'no bucket''s name begins with goog or holds google, as Google makes none: name
                                    an existing one'
                                  rule: '!self.bucket.startsWith(''goog'') && !self.bucket.contains(''google'')'
                                - message: 'ca goes with endpoint only: Google''s own server has a public certificate'
                                  rule: '!has(self.ca) || has(self.endpoint)'
                              properties:
                                bucket:
                                  description: An existing bucket.
                                  maxLength: 222
                                  minLength: 3
                                  pattern: ^[a-z0-9][-_.a-z0-9]*[a-z0-9]$
                                  type: string
                                prefix:
                                  description: Path within the bucket. Every cluster has a folder of its own below it.
                                  maxLength: 256
                                  pattern: ^[-_.=a-zA-Z0-9/]*$
                                  type: string
                                endpoint:
                                  description: Address of the server; absent for Google's own. One without TLS is sent no
                                    credentials.
                                  maxLength: 512
                                  pattern: ^https?://[^/?#\s]+/?$
                                  type: string
                                credentials:
                                  description: If absent, the identity that Google gives to the Pods (workload identity, or
                                    that of the node).
                                  required:
                                    - secretName
                                  type: object
                                  properties:
                                    secretName:
                                      description: The Secret's name, in the same namespace.
                                      maxLength: 253
                                      minLength: 1
                                      pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
                                      type: string
                                    key:
                                      description: Key within the Secret that holds the JSON which Google gave; `key.json`
                                        if absent.
                                      maxLength: 253
                                      minLength: 1
                                      pattern: ^[-._a-zA-Z0-9]+$
                                      type: string
                                ca:
                                  description: Certificates that the endpoint is checked against instead of the public ones.
                                  required:
                                    - secretName
                                  type: object
                                  properties:
                                    secretName:
                                      description: The Secret's name, in the same namespace.
                                      maxLength: 253
                                      minLength: 1
                                      pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
                                      type: string
                                    key:
                                      description: Key within the Secret; `ca.crt` if absent.
                                      maxLength: 253
                                      minLength: 1
                                      pattern: ^[-._a-zA-Z0-9]+$
                                      type: string
                            cluster:
                              description: 'The source''s folder below the prefix: `prod/orders-7412345678901234567`.'
                              maxLength: 256
                              minLength: 1
                              pattern: ^[-_.a-zA-Z0-9/]+$
                              type: string
                            keySecret:
                              description: The source's key; absent only for an archive that is not encrypted.
                              required:
                                - name
                              type: object
                              properties:
                                name:
                                  description: The Secret's name.
                                  maxLength: 253
                                  minLength: 1
                                  pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
                                  type: string
                                key:
                                  description: The key within it that holds the base64 of 32 random bytes; `key` if absent.
                                  maxLength: 253
                                  minLength: 1
                                  pattern: ^[-._a-zA-Z0-9]+$
                                  type: string
                    promotionToken:
                      description: '`status.demotionToken` of the cluster that was primary: this one is promoted when it holds
                        all of its writes.'
                      maxLength: 1024
                      minLength: 1
                      type: string
                    promotion:
                      description: '`forced`: promote without a token, because the source is gone for good. What it wrote
                        last may be lost, and if it lives on, there are two primaries.'
                      enum:
                        - forced
                      type: string
                storage:
                  description: The volume of each instance.
                  required:
                    - size
                  type: object
                  x-kubernetes-validations:
                    - fieldPath: .size
                      message: 'size must be 256Mi or more, because PostgreSQL needs that much when it is empty: write a unit,
                        as in 10Gi'
                      rule: '!has(self.size) || quantity(self.size).compareTo(quantity(''256Mi'')) >= 0'
                    - message: 'storageClassName cannot change, because volumes keep their class: put the old value back,
                        or restore a backup into a new cluster'
                      rule: has(self.storageClassName) == has(oldSelf.storageClassName) && (!has(self.storageClassName) ||
                        self.storageClassName == oldSelf.storageClassName)
                  properties:
                    size:
                      description: Can grow, never shrink.
                      maxLength: 32
                      minLength: 1
                      pattern: ^(\d+(\.\d+)?|\.\d+)([eE][-+]?\d{1,2}|m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$
                      type: string
                    storageClassName:
                      description: The Kubernetes cluster's default class if absent. Cannot change.
                      maxLength: 253
                      minLength: 1
                      pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
                      type: string
                resources:
                  description: What each instance's container asks for, as in a Pod.
                  type: object
                  x-kubernetes-validations:
                    - message: requests and limits hold Kubernetes quantities, such as 500m, 2 and 4Gi
                      rule: (!has(self.requests) || ['cpu', 'memory', 'ephemeral-storage'].all(n, !(n in self.requests) ||
                        isQuantity(string(self.requests[n])))) && (!has(self.limits) || ['cpu', 'memory', 'ephemeral-storage'].all(n,
                        !(n in self.limits) || isQuantity(string(self.limits[n]))))
                    - message: 'a request is above its limit: lower the request or raise the limit'
                      rule: '!has(self.requests) || !has(self.limits) || [''cpu'', ''memory'', ''ephemeral-storage''].all(n,
                        !(n in self.requests) || !(n in self.limits) || !isQuantity(string(self.requests[n])) || !isQuantity(string(self.limits[n]))
                        || quantity(string(self.requests[n])).compareTo(quantity(string(self.limits[n]))) <= 0)'
                    - message: 'limits.memory is below 128Mi, with which no instance starts; m stands for thousandths of a
                        byte: write 512Mi'
                      rule: '!has(self.limits) || !(''memory'' in self.limits) || !isQuantity(string(self.limits[''memory'']))
                        || quantity(string(self.limits[''memory''])).compareTo(quantity(''128Mi'')) >= 0'
                  properties:
                    requests:
                      description: 'What the scheduler keeps free, such as `cpu: 2` and `memory: 4Gi`.'
                      maxProperties: 16
                      type: object
                      additionalProperties:
                        maxLength: 32
                        minimum: 0
                        pattern: ^(\d+(\.\d+)?|\.\d+)([eE][-+]?\d{1,2}|m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$
                        x-kubernetes-int-or-string: true
                    limits:
                      description: 'A CPU limit is accepted with a warning: a throttled instance misses its heartbeats.'
                      maxProperties: 16
                      type: object
                      additionalProperties:
                        maxLength: 32
                        minimum: 0
                        pattern: ^(\d+(\.\d+)?|\.\d+)([eE][-+]?\d{1,2}|m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$
                        x-kubernetes-int-or-string: true
                scheduling:
                  description: Where instances run.
                  type: object
                  properties:
                    nodeSelector:
                      description: Labels that a node must have.
                      maxProperties: 16
                      type: object
                      additionalProperties:
                        maxLength: 63
                        type: string
                    tolerations:
                      description: Taints that instances put up with.
                      maxItems: 16
                      type: array
                      x-kubernetes-list-type: atomic
                      items:
                        description: A taint that instances put up with, as in a Pod.
                        type: object
                        properties:
                          key:
                            description: 'The taint''s key; absent with `Exists`: every key.'
                            maxLength: 316
                            type: string
                          operator:
                            description: '`Equal` if absent.'
                            enum:
                              - Exists
                              - Equal
                            type: string
                          value:
                            description: The taint's value; absent with `Exists`.
                            maxLength: 63
                            type: string
                          effect:
                            description: Every effect if absent.
                            enum:
                              - NoSchedule
                              - PreferNoSchedule
                              - NoExecute
                            type: string
                          tolerationSeconds:
                            description: How long a `NoExecute` taint is put up with; for ever if absent.
                            format: int64
                            type: integer
                    spread:
                      description: If absent, instances prefer different nodes.
                      maxItems: 4
                      type: array
                      x-kubernetes-list-map-keys:
                        - topologyKey
                      x-kubernetes-list-type: map
                      items:
                        description: Keeps instances of this cluster apart.
                        required:
                          - topologyKey
                        type: object
                        properties:
                          topologyKey:
                            description: A node label, such as `kubernetes.io/hostname` or `topology.kubernetes.io/zone`.
                            maxLength: 316
                            minLength: 1
                            type: string
                          rule:
                            description: '`preferred` if absent. With `required` an instance without a place of its own stays
                              Pending.'
                            enum:
                              - required
                              - preferred
                            type: string
                    priorityClassName:
                      description: PriorityClass of the Pods, also of those that back up and restore.
                      maxLength: 253
                      minLength: 1
                      pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
                      type: string
                parameters:
                  description: 'PostgreSQL''s configuration parameters: numbers, or strings (`"on"`, `"1.1"` and `"64MB"`
                    want their quotes).'
                  maxProperties: 200
                  type: object
                  additionalProperties:
                    maxLength: 4096
                    x-kubernetes-int-or-string: true
                superuserAccess:
                  description: Lets `postgres` log in with the password of the Secret `<cluster>-superuser`; false if absent.
                  type: boolean
                bootstrap:
                  description: What is made when the cluster is born. Cannot change.
                  type: object
                  x-kubernetes-validations:
                    - fieldPath: .database
                      message: 'database cannot be postgres, template0, template1 or pgbouncer, nor begin with matriarch_restore_,
                        because such a database is not the application''s own: choose another name'
                      rule: '!has(self.database) || !(self.database in [''postgres'', ''template0'', ''template1'', ''pgbouncer'']
                        || self.database.startsWith(''matriarch_restore_''))'
                    - fieldPath: .owner
                      message: 'owner cannot be postgres, public, none, current_user, current_role or session_user, nor begin
                        with pg_ or matriarch_, because PostgreSQL and Matriarch keep these names for themselves: choose another
                        name'
                      rule: '!has(self.owner) || !(self.owner in [''postgres'', ''public'', ''none'', ''current_user'', ''current_role'',
                        ''session_user''] || self.owner.startsWith(''pg_'') || self.owner.startsWith(''matriarch_''))'
                  properties:
                    database:
                      description: Name of the application's database; `app` if absent.
                      maxLength: 63
                      minLength: 1
                      pattern: ^[a-zA-Z_][-a-zA-Z0-9_]*$
                      type: string
                    owner:
                      description: Name of the role that owns it; `app` if absent. Its password is in the Secret `<cluster>-app`.
                      maxLength: 63
                      minLength: 1
                      pattern: ^[a-zA-Z_][-a-zA-Z0-9_]*$
                      type: string
                pooler:
                  description: PgBouncer; none if absent.
                  type: object
                  x-kubernetes-validations:
                    - message: 'minConnections (2 if absent) must not exceed maxConnections (10 if absent): a pool cannot
                        keep more than it may open'
                      rule: '(has(self.minConnections) ? self.minConnections : 2) <= (has(self.maxConnections) ? self.maxConnections
                        : 10)'
                  properties:
                    mode:
                      description: '`rw` (if absent) leads to the primary, `ro` to the replicas; `both` makes both.'
                      enum:
                        - rw
                        - ro
                        - both
                      type: string
                    instances:
                      description: Pods of each; 2 if absent.
                      maximum: 9
                      minimum: 1
                      type: integer
                    poolMode:
                      description: 'When a server''s connection goes back to its pool; at the end of each `transaction` if
                        absent. A switchover without an error for clients needs `transaction`: a session cannot be moved.'
                      enum:
                        - transaction
                        - session
                      type: string
                    minConnections:
                      description: Connections that a pool in use keeps open; 2 if absent.
                      maximum: 1000
                      minimum: 0
                      type: integer
                    maxConnections:
                      description: Connections that a pool opens at most; 10 if absent.
                      maximum: 1000
                      minimum: 1
                      type: integer
                    maxClients:
                      description: Clients that each Pod lets in; 1000 if absent.
                      maximum: 50000
                      minimum: 1
                      type: integer
                    acquireTimeoutMilliseconds:
                      description: 'How long a client waits for a connection before it gets an error; if absent 30000, or
                        10000 more than `pauseTimeoutMilliseconds` where that is longer: clients wait through a pause, too.'
                      maximum: 86400000
                      minimum: 100
                      type: integer
                    connectTimeoutMilliseconds:
                      description: How long a connection to the server may take to be made; 30000 if absent.
                      maximum: 86400000
                      minimum: 100
                      type: integer
                    idleTimeoutMilliseconds:
                      description: Connections above the minimum that nobody used for so long are closed; 30000 if absent.
                      maximum: 86400000
                      minimum: 100
                      type: integer
                    lifetimeMilliseconds:
                      description: Connections that are older are closed once nobody uses them; 3600000 if absent.
                      maximum: 86400000
                      minimum: 100
                      type: integer
                    pauseTimeoutMilliseconds:
                      description: How long a switchover waits for transactions to end, while new ones wait; 3000 if absent.
                        What is not done by then gets an error. Of no use to `session`.
                      maximum: 30000
                      minimum: 100
                      type: integer
                    resources:
                      description: What each pooler's container asks for, as in a Pod.
                      type: object
                      x-kubernetes-validations:
                        - message: requests and limits hold Kubernetes quantities, such as 500m, 2 and 4Gi
                          rule: (!has(self.requests) || ['cpu', 'memory', 'ephemeral-storage'].all(n, !(n in self.requests)
                            || isQuantity(string(self.requests[n])))) && (!has(self.limits) || ['cpu', 'memory', 'ephemeral-storage'].all(n,
                            !(n in self.limits) || isQuantity(string(self.limits[n]))))
                        - message: 'a request is above its limit: lower the request or raise the limit'
                          rule: '!has(self.requests) || !has(self.limits) || [''cpu'', ''memory'', ''ephemeral-storage''].all(n,
                            !(n in self.requests) || !(n in self.limits) || !isQuantity(string(self.requests[n])) || !isQuantity(string(self.limits[n]))
                            || quantity(string(self.requests[n])).compareTo(quantity(string(self.limits[n]))) <= 0)'
                      properties:
                        requests:
                          description: '`cpu: 50m` and `memory: 64Mi` if absent.'
                          maxProperties: 16
                          type: object
                          additionalProperties:
                            maxLength: 32
                            minimum: 0
                            pattern: ^(\d+(\.\d+)?|\.\d+)([eE][-+]?\d{1,2}|m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$
                            x-kubernetes-int-or-string: true
                        limits:
                          description: None if absent.
                          maxProperties: 16
                          type: object
                          additionalProperties:
                            maxLength: 32
                            minimum: 0
                            pattern: ^(\d+(\.\d+)?|\.\d+)([eE][-+]?\d{1,2}|m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$
                            x-kubernetes-int-or-string: true
                backup:
                  description: Where this cluster's backups go.
                  required:
                    - stores
                  type: object
                  x-kubernetes-validations:
                    - fieldPath: .jobMemory
                      message: 'jobMemory is below 256Mi, which every Job has: write more, such as 2Gi, or leave it out'
                      rule: '!has(self.jobMemory) || quantity(self.jobMemory).compareTo(quantity(''256Mi'')) >= 0'
                    - fieldPath: .walArchive.store
                      message: 'walArchive.store names no s3 or gcs store of stores: a bucket is needed, because every instance
                        writes to it, and a volume can''t be mounted by all of them'
                      rule: '!has(self.walArchive) || (has(self.walArchive.enabled) && !self.walArchive.enabled) || (has(self.walArchive.store)
                        ? self.stores.exists(s, s.name == self.walArchive.store && (has(s.s3) || has(s.gcs))) : size(self.stores)
                        > 0 && (has(self.stores[0].s3) || has(self.stores[0].gcs)))'
                  properties:
                    stores:
                      description: The first is the default of Backup and BackupSchedule.
                      maxItems: 8
                      type: array
                      x-kubernetes-list-map-keys:
                        - name
                      x-kubernetes-list-type: map
                      items:
                        description: A place for a cluster's backups, maybe with a key of its own. Exactly one of `s3`, `gcs`
                          and `local` is set.
                        required:
                          - name
                        type: object
                        x-kubernetes-validations:
                          - message: 'set exactly one of s3, gcs and local: a store is of one kind'
                            rule: '[has(self.s3), has(self.gcs), has(self.local)].filter(x, x).size() == 1'
                          - fieldPath: .encryption
                            message: 'encryption of a store names no key: set its keySecret, or leave encryption out, and
                              the store has the key of spec.backup.encryption'
                            rule: '!has(self.encryption) || has(self.encryption.keySecret) || has(self.encryption.disabled)'
                        properties:
                          name:
                            description: What Backup and BackupSchedule call it.
                            maxLength: 40
                            minLength: 1
                            pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                            type: string
                          s3:
                            description: A bucket of any S3 server.
                            required:
                              - bucket
                            type: object
                            properties:
                              bucket:
                                description: An existing bucket.
                                maxLength: 63
                                minLength: 3
                                pattern: ^[a-z0-9][-.a-z0-9]*[a-z0-9]$
                                type: string
                              prefix:
                                description: Path within the bucket. Every cluster has a folder of its own below it.
                                maxLength: 256
                                pattern: ^[-_.=a-zA-Z0-9/]*$
                                type: string
                              region:
                                description: '`us-east-1` if absent.'
                                maxLength: 64
                                minLength: 1
                                type: string
                              endpoint:
                                description: Address of the server; absent for Amazon's own.
                                maxLength: 512
                                pattern: ^https?://[^/?#\s]+/?$
                                type: string
                              forcePathStyle:
                                description: Puts the bucket into the path instead of the host name; if absent, exactly when
                                  `endpoint` is set.
                                type: boolean
                              credentials:
                                description: 'If absent, the role that Amazon gives to the Pods: that of their accounts, or
                                  the node''s.'
                                required:
                                  - secretName
                                type: object
                                properties:
                                  secretName:
                                    description: The Secret's name, in the same namespace.
                                    maxLength: 253
                                    minLength: 1
                                    pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
                                    type: string
                                  accessKeyIdKey:
                                    description: Key within the Secret; `ACCESS_KEY_ID` if absent.
                                    maxLength: 253
                                    minLength: 1
                                    pattern: ^[-._a-zA-Z0-9]+$
                                    type: string
                                  secretAccessKeyKey:
                                    description: Key within the Secret; `SECRET_ACCESS_KEY` if absent.
                                    maxLength: 253
                                    minLength: 1
                                    pattern: ^[-._a-zA-Z0-9]+$
                                    type: string
                              ca:
                                description: Certificates that the endpoint is checked against instead of the public ones.
                                required:
                                  - secretName
                                type: object
                                properties:
                                  secretName:
                                    description: The Secret's name, in the same namespace.
                                    maxLength: 253
                                    minLength: 1
                                    pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
                                    type: string
                                  key:
                                    description: Key within the Secret; `ca.crt` if absent.
                                    maxLength: 253
                                    minLength: 1
                                    pattern: ^[-._a-zA-Z0-9]+$
                                    type: string
                              deleteCredentials:
                                description: 'Used by retention and expiry alone: `credentials` then need no right to delete.'
                                required:
                                  - secretName
                                type: object
                                properties:
                                  secretName:
                                    description: The Secret's name, in the same namespace.
                                    maxLength: 253
                                    minLength: 1
                                    pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
                                    type: string
                                  accessKeyIdKey:
                                    description: Key within the Secret; `ACCESS_KEY_ID` if absent.
                                    maxLength: 253
                                    minLength: 1
                                    pattern: ^[-._a-zA-Z0-9]+$
                                    type: string
                                  secretAccessKeyKey:
                                    description: Key within the Secret; `SECRET_ACCESS_KEY` if absent.
                                    maxLength: 253
                                    minLength: 1
                                    pattern: ^[-._a-zA-Z0-9]+$
                                    type: string
                              objectLock:
                                description: What is written can neither be deleted nor replaced for so long. The bucket must
                                  have been made with it.
                                required:
                                  - mode
                                  - days
                                type: object
                                properties:
                                  mode:
                                    description: '`Compliance` binds everybody, the account''s owner too; `Governance` yields
                                      to who may bypass it.'
                                    enum:
                                      - Governance
                                      - Compliance
                                    type: string
                                  days:
                                    description: From the moment of writing. Longer than retention keeps backups, and than
                                      the recovery window.
                                    maximum: 36500
                                    minimum: 1
                                    type: integer
                          gcs:
                            description: A bucket of Google Cloud Storage.
                            required:
                              - bucket
                            type: object
                            x-kubernetes-validations:
                              - fieldPath: .bucket
                                message: 'no bucket''s name begins with goog or holds google, as Google makes none: name an
                                  existing one'
                                rule: '!self.bucket.startsWith(''goog'') && !self.bucket.contains(''google'')'
                              - message: 'ca goes with endpoint only: Google''s own server has a public certificate'
                                rule: '!has(self.ca) || has(self.endpoint)'
                            properties:
                              bucket:
                                description: An existing bucket.
                                maxLength: 222
                                minLength: 3
                                pattern: ^[a-z0-9][-_.a-z0-9]*[a-z0-9]$
                                type: string
                              prefix:
                                description: Path within the bucket. Every cluster has a folder of its own below it.
                                maxLength: 256
                                pattern: ^[-_.=a-zA-Z0-9/]*$
                                type: string
                              endpoint:
                                description: Address of the server; absent for Google's own. One without TLS is sent no credentials.
                                maxLength: 512
                                pattern: ^https?://[^/?#\s]+/?$
                                type: string
                              credentials:
                                description: If absent, the identity that Google gives to the Pods (workload identity, or
                                  that of the node).
                                required:
                                  - secretName
                                type: object
                                properties:
                                  secretName:
                                    description: The Secret's name, in the same namespace.
                                    maxLength: 253
                                    minLength: 1
                                    pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
                                    type: string
                                  key:
                                    description: Key within the Secret that holds the JSON which Google gave; `key.json` if
                                      absent.
                                    maxLength: 253
                                    minLength: 1
                                    pattern: ^[-._a-zA-Z0-9]+$
                                    type: string
                              ca:
                                description: Certificates that the endpoint is checked against instead of the public ones.
                                required:
                                  - secretName
                                type: object
                                properties:
                                  secretName:
                                    description: The Secret's name, in the same namespace.
                                    maxLength: 253
                                    minLength: 1
                                    pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
                                    type: string
                                  key:
                                    description: Key within the Secret; `ca.crt` if absent.
                                    maxLength: 253
                                    minLength: 1
                                    pattern: ^[-._a-zA-Z0-9]+$
                                    type: string
                              projectId:
                                description: 'The bucket''s project, for the client library. No request needs it: a bucket''s
                                  name is unique among all.'
                                maxLength: 64
                                pattern: ^[a-z]([-a-z0-9.:]*[a-z0-9])?$
                                type: string
                          local:
                            description: 'A volume: an existing claim, or one that the operator makes and keeps.'
                            type: object
                            x-kubernetes-validations:
                              - message: set exactly one of claimName (a claim that exists) and size (a claim to make)
                                rule: has(self.claimName) != has(self.size)
                              - message: 'storageClassName goes with size only: an existing claim has its class already'
                                rule: '!has(self.storageClassName) || has(self.size)'
                            properties:
                              claimName:
                                description: An existing PersistentVolumeClaim in the same namespace.
                                maxLength: 253
                                minLength: 1
                                pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
                                type: string
                              size:
                                description: Size of the claim to make.
                                maxLength: 32
                                minLength: 1
                                pattern: ^(\d+(\.\d+)?|\.\d+)([eE][-+]?\d{1,2}|m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$
                                type: string
                              storageClassName:
                                description: Class of the claim to make; the cluster's default class if absent.
                                maxLength: 253
                                minLength: 1
                                pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
                                type: string
                          encryption:
                            description: 'In place of `spec.backup.encryption` for what goes to this store: backups, and the
                              WAL archive if it is here.'
                            type: object
                            x-kubernetes-validations:
                              - fieldPath: .disabled
                                message: 'backups are encrypted: to store them readable for everybody write disabled: i-accept-plaintext-backups'
                                rule: '!has(self.disabled) || self.disabled == ''i-accept-plaintext-backups'''
                              - message: 'keySecret and disabled contradict each other: set one of them'
                                rule: '!(has(self.disabled) && has(self.keySecret))'
                            properties:
                              keySecret:
                                description: 'The key. If absent, the operator makes one in the Secret `<cluster>-backup-key`:
                                  keep a copy elsewhere.'
                                required:
                                  - name
                                type: object
                                properties:
                                  name:
                                    description: The Secret's name.
                                    maxLength: 253
                                    minLength: 1
                                    pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
                                    type: string
                                  key:
                                    description: The key within it that holds the base64 of 32 random bytes; `key` if absent.
                                    maxLength: 253
                                    minLength: 1
                                    pattern: ^[-._a-zA-Z0-9]+$
                                    type: string
                              disabled:
                                description: '`i-accept-plaintext-backups` and nothing else stores backups unencrypted.'
                                maxLength: 64
                                type: string
                    encryption:
                      description: For all stores that say nothing else.
                      type: object
                      x-kubernetes-validations:
                        - fieldPath: .disabled
                          message: 'backups are encrypted: to store them readable for everybody write disabled: i-accept-plaintext-backups'
                          rule: '!has(self.disabled) || self.disabled == ''i-accept-plaintext-backups'''
                        - message: 'keySecret and disabled contradict each other: set one of them'
                          rule: '!(has(self.disabled) && has(self.keySecret))'
                      properties:
                        keySecret:
                          description: 'The key. If absent, the operator makes one in the Secret `<cluster>-backup-key`: keep
                            a copy elsewhere.'
                          required:
                            - name
                          type: object
                          properties:
                            name:
                              description: The Secret's name.
                              maxLength: 253
                              minLength: 1
                              pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
                              type: string
                            key:
                              description: The key within it that holds the base64 of 32 random bytes; `key` if absent.
                              maxLength: 253
                              minLength: 1
                              pattern: ^[-._a-zA-Z0-9]+$
                              type: string
                        disabled:
                          description: '`i-accept-plaintext-backups` and nothing else stores backups unencrypted.'
                          maxLength: 64
                          type: string
                    compression:
                      description: '`gzip` if absent.'
                      enum:
                        - gzip
                        - none
                      type: string
                    walArchive:
                      description: Continuous archiving. If absent, it begins by itself with the first physical Backup into
                        the first of `stores`, if that is of kind `s3` or `gcs`.
                      type: object
                      x-kubernetes-validations:
                        - fieldPath: .maxRate
                          message: 'maxRate is in bytes a second and at least 1Mi: with less, a cluster that writes anything
                            falls behind for ever'
                          rule: '!has(self.maxRate) || quantity(self.maxRate).compareTo(quantity(''1Mi'')) >= 0'
                      properties:
                        enabled:
                          description: '`false`: never. Switching between never and ever replaces the Pods one by one, with
                            a switchover.'
                          type: boolean
                        store:
                          description: The one of `stores` that it goes to, of kind `s3` or `gcs`. If absent, the first, and
                            once it has worked there, that one also when another is put in front.
                          maxLength: 40
                          minLength: 1
                          pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                          type: string
                        maxRate:
                          description: Bytes a second that an instance may send, such as `20Mi`; not limited if absent. It
                            must be more than the cluster writes in the long run, or the volumes fill with what waits.
                          maxLength: 32
                          minLength: 1
                          pattern: ^(\d+(\.\d+)?|\.\d+)([eE][-+]?\d{1,2}|m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$
                          type: string
                        recoveryWindowDays:
                          description: For so many days back WAL stays, and the physical backup that its first moment needs;
                            30 if absent. What a backup needs stays for longer.
                          maximum: 36500
                          minimum: 0
                          type: integer
                        expiry:
                          description: '`Automatic` (if absent) deletes the rest; `Manual` only says in `status.backup.stores`
                            what would go.'
                          enum:
                            - Automatic
                            - Manual
                          type: string
                    jobMemory:
                      description: The least memory limit of Jobs that read or write backups, such as `2Gi`, for rows of more
                        than 50 MB of text. If absent, what databases of this size need, from 256Mi on.
                      maxLength: 32
                      minLength: 1
                      pattern: ^(\d+(\.\d+)?|\.\d+)([eE][-+]?\d{1,2}|m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$
                      type: string
                objectives:
                  description: How much may be lost and how long a restore may take; compared with what is measured. None
                    if absent.
                  type: object
                  properties:
                    rpo:
                      description: 'How much of what was committed may be lost: `user-data` (5 min), `project-data` (15 min),
                        `analytics` (1 h).'
                      maxLength: 16
                      pattern: ^(user-data|project-data|analytics|[1-9][0-9]{0,5}[smhd])$
                      type: string
                    rto:
                      description: 'How long a restore may take: `critical` (15 min), `important` (1 h), `non-critical` (4
                        h).'
                      maxLength: 16
                      pattern: ^(critical|important|non-critical|[1-9][0-9]{0,5}[smhd])$
                      type: string
                deletionPolicy:
                  description: What happens to volumes, credentials and keys when this resource is deleted; `Retain` if absent.
                    Backups in stores are never deleted with it.
                  enum:
                    - Retain
                    - Delete
                  type: string
                image:
                  description: PostgreSQL image in place of the operator's own, made from it. Whether it has the libraries
                    and locales that `parameters` name is not checked then, and without them PostgreSQL does not start.
                  maxLength: 512
                  minLength: 1
                  type: string
                imagePullSecrets:
                  description: Secrets for the registry of the image.
                  maxItems: 8
                  type: array
                  x-kubernetes-list-map-keys:
                    - name
                  x-kubernetes-list-type: map
                  items:
                    description: A Secret in the same namespace.
                    required:
                      - name
                    type: object
                    properties:
                      name:
                        description: The Secret's name.
                        maxLength: 253
                        minLength: 1
                        pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
                        type: string
                serviceAccountAnnotations:
                  description: 'For the accounts of instances and of Jobs, such as `eks.amazonaws.com/role-arn`: the role
                    that they have at a store without `credentials`. A change replaces the Pods one by one.'
                  maxProperties: 16
                  type: object
                  additionalProperties:
                    maxLength: 1024
                    type: string
            status:
              description: The cluster as it was last seen.
              type: object
              properties:
                observedGeneration:
                  description: The generation of the spec that the operator has looked at; -1 until it has.
                  format: int64
                  type: integer
                  default: -1
                phase:
                  description: One word for people. Programs read `conditions`.
                  maxLength: 64
                  type: string
                conditions:
                  description: See docs/reference/conditions.md for each type and its reasons.
                  maxItems: 32
                  type: array
                  x-kubernetes-list-map-keys:
                    - type
                  x-kubernetes-list-type: map
                  items:
                    description: One aspect of the object's state.
                    required:
                      - type
                      - status
                      - lastTransitionTime
                      - reason
                    type: object
                    properties:
                      type:
                        description: CamelCase name of the aspect.
                        maxLength: 316
                        type: string
                      status:
                        enum:
                          - 'True'
                          - 'False'
                          - Unknown
                        type: string
                      observedGeneration:
                        description: The generation of the spec that this was seen at.
                        format: int64
                        type: integer
                      lastTransitionTime:
                        description: When `status` last changed.
                        format: date-time
                        type: string
                      reason:
                        description: One CamelCase word for programs.
                        maxLength: 128
                        minLength: 1
                        pattern: ^[A-Za-z]([A-Za-z0-9_,:]*[A-Za-z0-9_])?$
                        type: string
                      message:
                        description: 'One sentence for people: what, why, what to do.'
                        maxLength: 4096
                        type: string
                primary:
                  description: The instance that takes writes.
                  type: string
                instances:
                  description: How many instances exist.
                  type: integer
                readyInstances:
                  type: integer
                volumeSize:
                  description: 'What the largest of the instances'' claims asks for: `storage.size` cannot go below.'
                  maxLength: 32
                  minLength: 1
                  pattern: ^(\d+(\.\d+)?|\.\d+)([eE][-+]?\d{1,2}|m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$
                  type: string
                selector:
                  description: Label selector of the instances' Pods, for the scale subresource.
                  type: string
                instanceStatuses:
                  maxItems: 9
                  type: array
                  x-kubernetes-list-map-keys:
                    - name
                  x-kubernetes-list-type: map
                  items:
                    description: One instance as it was last seen.
                    required:
                      - name
                    type: object
                    properties:
                      name:
                        maxLength: 42
                        minLength: 3
                        pattern: ^[a-z]([-a-z0-9]*[a-z0-9])?-[1-9]$
                        type: string
                      role:
                        description: primary, replica or none.
                        maxLength: 32
                        type: string
                      state:
                        description: starting, initializing, cloning, rewinding, running, fenced, waiting, or unreachable.
                        maxLength: 32
                        type: string
                      ready:
                        type: boolean
                      timeline:
                        format: int64
                        type: integer
                      lsn:
                        description: Written (primary) or replayed (replica).
                        maxLength: 20
                        type: string
                      lagBytes:
                        format: int64
                        type: integer
                      lagSeconds:
                        type: number
                      summariesBehindBytes:
                        description: WAL that PostgreSQL's summarizer, which incremental backups need, has not read yet; absent
                          where it is off.
                        format: int64
                        type: integer
                      epoch:
                        format: int64
                        type: integer
                      incarnation:
                        maxLength: 64
                        type: string
                      voter:
                        description: Its acknowledgements count, and it can be elected.
                        type: boolean
                      upstream:
                        description: The instance that it streams from.
                        maxLength: 42
                        minLength: 3
                        pattern: ^[a-z]([-a-z0-9]*[a-z0-9])?-[1-9]$
                        type: string
                      node:
                        maxLength: 253
                        type: string
                      pendingRestart:
                        type: boolean
                      message:
                        maxLength: 1024
                        type: string
                effective:
                  description: The values that absent fields of the spec stand for.
                  type: object
                  properties:
                    engine:
                      type: string
                    version:
                      type: string
                    image:
                      type: string
                    mode:
                      type: string
                    sync:
                      description: The rule of synchronous replication in force.
                      type: object
                      properties:
                        mode:
                          description: '`alone`, `quorum` or `async`.'
                          maxLength: 16
                          type: string
                        number:
                          type: integer
                        durability:
                          maxLength: 16
                          type: string
                    reads:
                      type: string
                    healthCheck:
                      description: How often the controller looks at each instance by itself. Failover never waits for it.
                      type: object
                      x-kubernetes-validations:
                        - message: 'timeoutMilliseconds (5000 if absent) must not exceed intervalMilliseconds (10000 if absent):
                            a look must end before the next begins'
                          rule: '(has(self.timeoutMilliseconds) ? self.timeoutMilliseconds : 5000) <= (has(self.intervalMilliseconds)
                            ? self.intervalMilliseconds : 10000)'
                      properties:
                        intervalMilliseconds:
                          description: 10000 if absent.
                          maximum: 600000
                          minimum: 1000
                          type: integer
                        timeoutMilliseconds:
                          description: 5000 if absent; more than 10000 counts as 10000, so that a lost node does not hold
                            up the others.
                          maximum: 60000
                          minimum: 100
                          type: integer
                    syncIntervalMilliseconds:
                      type: integer
                    deletionPolicy:
                      type: string
                    database:
                      type: string
                    owner:
                      type: string
                    backupStore:
                      description: The store that a Backup without `store` goes to.
                      type: string
                    backupKeySecret:
                      description: With the key of that store.
                      type: string
                    pooler:
                      description: The pooler's settings in force.
                      type: object
                      properties:
                        mode:
                          maxLength: 16
                          type: string
                        instances:
                          type: integer
                        poolMode:
                          maxLength: 16
                          type: string
                        minConnections:
                          type: integer
                        maxConnections:
                          type: integer
                        maxClients:
                          type: integer
                        acquireTimeoutMilliseconds:
                          type: integer
                        connectTimeoutMilliseconds:
                          type: integer
                        idleTimeoutMilliseconds:
                          type: integer
                        lifetimeMilliseconds:
                          type: integer
                        pauseTimeoutMilliseconds:
                          type: integer
                endpoints:
                  description: Host names within the Kubernetes cluster.
                  type: object
                  properties:
                    write:
                      description: The primary.
                      type: string
                    read:
                      description: Replicas; it leads nowhere while there is none.
                      type: string
                    any:
                      description: Every ready instance.
                      type: string
                    pooledWrite:
                      description: The primary, through the pooler.
                      type: string
                    pooledRead:
                      description: Replicas, through the pooler.
                      type: string
                    secret:
                      description: The Secret with the application's credentials.
                      type: string
                leadership:
                  description: What the Lease says, for people; the Lease itself is the truth.
                  type: object
                  properties:
                    epoch:
                      format: int64
                      type: integer
                    holder:
                      type: string
                    mode:
                      maxLength: 16
                      type: string
                    voters:
                      maxItems: 9
                      type: array
                      x-kubernetes-list-type: atomic
                      items:
                        type: string
                    number:
                      type: integer
                timeline:
                  format: int64
                  type: integer
                postgresVersion:
                  description: The running version with its minor number.
                  type: string
                systemIdentifier:
                  description: PostgreSQL's identity of this data; a cluster never starts on data of another.
                  type: string
                backup:
                  description: How the cluster's backups are, written by the backup reconciler alone.
                  type: object
                  properties:
                    lastBackup:
                      description: The newest complete Backup.
                      type: string
                    lastBackupName:
                      description: Its file name in the store.
                      type: string
                    lastSuccessAt:
                      format: date-time
                      type: string
                    lastFailureAt:
                      format: date-time
                      type: string
                    store:
                      type: string
                    keyId:
                      description: Names the encryption key of the default store without showing it.
                      type: string
                    stores:
                      description: As they were last looked at.
                      maxItems: 8
                      type: array
                      x-kubernetes-list-map-keys:
                        - name
                      x-kubernetes-list-type: map
                      items:
                        description: One store as the newest Job saw it.
                        required:
                          - name
                        type: object
                        properties:
                          name:
                            maxLength: 40
                            minLength: 1
                            pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                            type: string
                          place:
                            description: What is remembered here is of this place only.
                            type: string
                          run:
                            type: integer
                          startedAt:
                            format: date-time
                            type: string
                          finishedAt:
                            format: date-time
                            type: string
                          failures:
                            type: integer
                          error:
                            type: string
                          lookedAt:
                            description: With success.
                            format: date-time
                            type: string
                          backups:
                            type: integer
                          sequence:
                            description: Of the newest backup that was ever seen here.
                            format: int64
                            type: integer
                          newestBackup:
                            type: string
                          manifestSha256:
                            type: string
                          newestSegment:
                            type: string
                          lost:
                            description: What it had and has no more.
                            maxItems: 20
                            type: array
                            x-kubernetes-list-type: atomic
                            items:
                              type: string
                          lostSince:
                            format: date-time
                            type: string
                          accepted:
                            description: The `lostSince` that somebody looked at.
                            type: string
                          acceptedSequence:
                            format: int64
                            type: integer
                          keyId:
                            description: Names the key of new backups here without showing it; absent where they are not encrypted.
                            type: string
                          otherKeys:
                            maxItems: 5
                            type: array
                            x-kubernetes-list-type: atomic
                            items:
                              description: A key that backups in a store need and that the store's Secret does not hold.
                              required:
                                - keyId
                                - backups
                              type: object
                              properties:
                                keyId:
                                  maxLength: 16
                                  type: string
                                backups:
                                  description: How many.
                                  type: integer
                          wal:
                            description: 'What the newest look at an archive found: what goes, what stays, and why.'
                            type: object
                            properties:
                              step:
                                description: '`Nothing`, `Mark`, `Wait`, `Delete` or `Unmark`.'
                                type: string
                              goingFiles:
                                format: int64
                                type: integer
                              goingBytes:
                                format: int64
                                type: integer
                              keptFiles:
                                format: int64
                                type: integer
                              keptBytes:
                                format: int64
                                type: integer
                              keptFrom:
                                type: string
                              keptFor:
                                description: What needs the oldest of it.
                                type: string
                              nextAt:
                                format: date-time
                                type: string
                              deletedFiles:
                                format: int64
                                type: integer
                              deletedBytes:
                                format: int64
                                type: integer
                              deletedAt:
                                format: date-time
                                type: string
                              frozen:
                                description: Why nothing may be deleted now.
                                type: string
                              frozenSince:
                                format: date-time
                                type: string
                              gaps:
                                description: 'The newest ones that a kept physical backup is from before, oldest first; absent:
                                  nobody could tell.'
                                maxItems: 3
                                type: array
                                x-kubernetes-list-type: atomic
                                items:
                                  description: A time of which no moment can be restored, because WAL is missing in the archive.
                                  required:
                                    - since
                                    - lacking
                                  type: object
                                  properties:
                                    since:
                                      format: date-time
                                      type: string
                                    until:
                                      description: 'The end of the first physical backup after it; absent: there is none yet.'
                                      format: date-time
                                      type: string
                                    lacking:
                                      description: The missing files.
                                      type: string
                              gapsUnknown:
                                description: Why nobody could tell.
                                type: string
                    archive:
                      description: Where WAL is archived, remembered for when the spec does not say.
                      required:
                        - store
                      type: object
                      properties:
                        store:
                          maxLength: 40
                          minLength: 1
                          pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                          type: string
                        proven:
                          description: It has stored something.
                          type: boolean
                        begunAt:
                          description: By itself; while it has yet to store something.
                          format: date-time
                          type: string
                        failingSince:
                          format: date-time
                          type: string
                        gaveUpAt:
                          description: 'Nobody had asked for it, and it could store nothing: the next physical Backup tries
                            it again.'
                          format: date-time
                          type: string
                        message:
                          maxLength: 1024
                          type: string
                walArchive:
                  description: How far the archive reaches, as the primary said last.
                  type: object
                  properties:
                    store:
                      description: The one of `spec.backup.stores` that it is in.
                      maxLength: 40
                      minLength: 1
                      pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                      type: string
                    lastSegment:
                      description: The newest segment that is stored since the archiver started.
                      maxLength: 64
                      type: string
                    lastLsn:
                      description: Where it ends.
                      maxLength: 32
                      type: string
                    lastStoredAt:
                      format: date-time
                      type: string
                    pending:
                      description: Files that are finished and not stored yet.
                      format: int64
                      type: integer
                    oldestPendingSeconds:
                      description: How long the oldest of them has waited.
                      format: int64
                      type: integer
                    message:
                      description: Why the newest attempt failed.
                      maxLength: 1024
                      type: string
                archiveKeys:
                  description: 'The key of the WAL archive and, after it, those that it had before: what they opened is still
                    read with them.'
                  maxItems: 4
                  type: array
                  x-kubernetes-list-type: atomic
                  items:
                    description: The Secret with the key that backups are encrypted with.
                    required:
                      - name
                    type: object
                    properties:
                      name:
                        description: The Secret's name.
                        maxLength: 253
                        minLength: 1
                        pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
                        type: string
                      key:
                        description: The key within it that holds the base64 of 32 random bytes; `key` if absent.
                        maxLength: 253
                        minLength: 1
                        pattern: ^[-._a-zA-Z0-9]+$
                        type: string
                objectives:
                  description: Objectives in seconds, beside what the latest good drill measured.
                  type: object
                  properties:
                    rpoSeconds:
                      format: int64
                      type: integer
                    rtoSeconds:
                      format: int64
                      type: integer
                    measuredRpoSeconds:
                      description: At most so much was missing when the latest good drill began.
                      format: int64
                      type: integer
                    measuredRtoSeconds:
                      format: int64
                      type: integer
                    measuredAt:
                      format: date-time
                      type: string
                    schedule:
                      description: The BackupSchedule whose drill it was.
                      type: string
                replica:
                  description: How a replica cluster follows its source; and what is left of having been one.
                  type: object
                  properties:
                    source:
                      description: The host, or the archive.
                      type: string
                    designatedPrimary:
                      description: The instance that follows the source; the others stream from it.
                      type: string
                    streaming:
                      description: Also false while the source's archive is replayed.
                      type: boolean
                    lastTransactionAt:
                      description: When the last replayed transaction was committed at the source.
                      format: date-time
                      type: string
                    message:
                      description: What is wrong with the source, or what a promotion waits for.
                      maxLength: 1024
                      type: string
                    forcedAt:
                      description: 'Where the latest promotion without a token parted from the source: what the source wrote
                        after it is not here.'
                      maxLength: 64
                      type: string
                demotionToken:
                  description: 'Of this cluster''s demotion: with it another cluster is promoted without a lost write, once.'
                  maxLength: 1024
                  type: string
                lastFailoverAt:
                  format: date-time
                  type: string
                switchover:
                  description: The latest planned change of the primary.
                  type: object
                  properties:
                    to:
                      type: string
                    state:
                      description: running, done or aborted.
                      maxLength: 16
                      type: string
                    startedAt:
                      format: date-time
                      type: string
                    finishedAt:
                      format: date-time
                      type: string
                    why:
                      description: 'Who asked: spec.primary, annotation, rolling update, scale down or forced takeover.'
                      maxLength: 256
                      type: string
                    message:
                      maxLength: 1024
                      type: string
                handled:
                  description: Wishes for another primary that were carried out or refused; each is looked at once.
                  type: object
                  properties:
                    primary:
                      description: Value of `spec.primary`.
                      type: string
                    switchover:
                      description: Value of the annotation `matriarch.dev/switchover`.
                      maxLength: 256
                      type: string
                    forcedTakeover:
                      description: Value of the annotation `matriarch.dev/forced-takeover`.
                      maxLength: 256
                      type: string
                rollout:
                  description: How far this cluster is with replacing its Pods.
                  type: object
                  properties:
                    currentGeneration:
                      description: The generation of the spec at which every Pod was last as wanted.
                      format: int64
                      type: integer
                    beganAt:
                      description: 'While Pods are replaced because of the upgrade: since when.'
                      format: date-time
                      type: string
                    outdated:
                      description: A Pod is yet to be replaced or restarted, for whatever reason.
                      type: boolean
                reportedAt:
                  description: When LSN and lag of the instances were last brought up to date.
                  format: date-time
                  type: string
                pendingRestart:
                  description: Parameters that wait for a restart.
                  maxItems: 200
                  type: array
                  x-kubernetes-list-type: atomic
                  items:
                    type: string
              default:
                observedGeneration: -1
          x-kubernetes-validations:
            - fieldPath: .metadata.name
              message: 'a cluster''s name has at most 40 characters of a-z, 0-9 and -, and starts with a letter, because Services
                and Pods carry it: choose another name'
              rule: self.metadata.name.size() <= 40 && self.metadata.name.matches('^[a-z]([-a-z0-9]*[a-z0-9])?$')
            - fieldPath: .metadata.name
              message: 'a cluster''s name cannot end in -backup, because another cluster''s objects may be called so: choose
                another name'
              rule: '!self.metadata.name.endsWith(''-backup'')'
            - fieldPath: .metadata.name
              message: 'a cluster''s name cannot end in -pooler, because another cluster''s objects may be called so: choose
                another name'
              rule: '!self.metadata.name.endsWith(''-pooler'')'
            - fieldPath: .spec.primary
              message: 'primary is not an instance of this cluster: name <cluster>-1 to <cluster>-<instances>, or remove it'
              rule: '!has(self.spec.primary) || (self.spec.primary.size() == self.metadata.name.size() + 2 && self.spec.primary.startsWith(self.metadata.name)
                && int(self.spec.primary.substring(self.spec.primary.size() - 1)) <= self.spec.instances)'
            - fieldPath: .spec.storage.size
              message: 'size cannot shrink, because no volume can: put the old size back, or restore a backup into a new cluster'
              messageExpression: '''size cannot shrink from '' + self.status.volumeSize + '' to '' + self.spec.storage.size
                + '', because no volume can: put the old size back, or restore a backup into a new cluster'''
              rule: '!has(self.status) || !has(self.status.volumeSize) || self.spec.storage.size == oldSelf.spec.storage.size
                || quantity(self.spec.storage.size).compareTo(quantity(self.status.volumeSize)) >= 0'
            - fieldPath: .spec.replication.priorities
              message: 'priorities name an instance that this cluster does not have: name <cluster>-1 to <cluster>-<instances>,
                or remove the entry'
              rule: '!has(self.spec.replication) || !has(self.spec.replication.priorities) || self.spec.replication.priorities.all(p,
                p.instance.size() == self.metadata.name.size() + 2 && p.instance.startsWith(self.metadata.name) && int(p.instance.substring(p.instance.size()
                - 1)) <= self.spec.instances)'
            - fieldPath: .spec.replication.delayed
              message: 'delayed names an instance that this cluster does not have, or the one that should be primary: name
                <cluster>-1 to <cluster>-<instances>, and not spec.primary'
              rule: '!has(self.spec.replication) || !has(self.spec.replication.delayed) || self.spec.replication.delayed.all(d,
                d.instance.size() == self.metadata.name.size() + 2 && d.instance.startsWith(self.metadata.name) && int(d.instance.substring(d.instance.size()
                - 1)) <= self.spec.instances && (!has(self.spec.primary) || d.instance != self.spec.primary))'
            - fieldPath: .spec.replication.cascading
              message: 'cascading names an instance that this cluster does not have, or the one that should be primary: name
                <cluster>-1 to <cluster>-<instances>, and not spec.primary'
              rule: '!has(self.spec.replication) || !has(self.spec.replication.cascading) || self.spec.replication.cascading.all(c,
                c.instance.size() == self.metadata.name.size() + 2 && c.instance.startsWith(self.metadata.name) && int(c.instance.substring(c.instance.size()
                - 1)) <= self.spec.instances && (!has(self.spec.primary) || c.instance != self.spec.primary) && (!has(c.upstream)
                || (c.upstream.size() == self.metadata.name.size() + 2 && c.upstream.startsWith(self.metadata.name) && int(c.upstream.substring(c.upstream.size()
                - 1)) <= self.spec.instances)))'
      subresources:
        status: {}
        scale:
          specReplicasPath: .spec.instances
          statusReplicasPath: .status.instances
          labelSelectorPath: .status.selector
{{- end }}
