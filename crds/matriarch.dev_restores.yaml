# Generated from operator/matriarch/api/restore.py by `make generate`. Change it there.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: restores.matriarch.dev
spec:
  group: matriarch.dev
  names:
    kind: Restore
    listKind: RestoreList
    plural: restores
    singular: restore
    shortNames:
      - rst
    categories:
      - database
  scope: Namespaced
  versions:
    - name: v1alpha1
      served: true
      storage: true
      additionalPrinterColumns:
        - name: Cluster
          type: string
          jsonPath: .spec.target.cluster
        - name: Status
          type: string
          jsonPath: .status.phase
        - name: Step
          type: string
          jsonPath: .status.step
        - name: Percent
          type: integer
          jsonPath: .status.progress.percent
        - name: Finished
          type: date
          jsonPath: .status.finishedAt
        - name: Age
          type: date
          jsonPath: .metadata.creationTimestamp
        - name: Backup
          type: string
          jsonPath: .status.backupName
          priority: 1
        - name: Message
          type: string
          jsonPath: .status.conditions[?(@.type=='Ready')].message
          priority: 1
      schema:
        openAPIV3Schema:
          type: object
          description: One restore of one backup.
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
              description: What to restore and where to.
              required:
                - source
                - target
              type: object
              x-kubernetes-validations:
                - message: 'the spec cannot change, because this runs only once: make a new object instead'
                  rule: self == oldSelf
                - fieldPath: .maxRate
                  message: 'maxRate is in bytes a second and at least 1Mi, such as 20Mi: with less, a GiB takes longer than
                    a quarter of an hour'
                  rule: '!has(self.maxRate) || quantity(self.maxRate).compareTo(quantity(''1Mi'')) >= 0'
                - fieldPath: .inPlace.confirm
                  message: 'inPlace.confirm must equal target.cluster: this replaces the data of that cluster'
                  messageExpression: '''inPlace.confirm must be '' + self.target.cluster + '', the cluster whose data is replaced'''
                  rule: '!has(self.inPlace) || self.inPlace.confirm == self.target.cluster'
                - fieldPath: .target
                  message: 'overrides are for a new cluster: with inPlace change the DatabaseCluster itself'
                  rule: '!has(self.inPlace) || !has(self.target.overrides)'
                - fieldPath: .source.store.method
                  message: 'WAL is replayed onto physical backups only: set source.store.method to physical, or leave recoveryTarget
                    out'
                  rule: '!has(self.recoveryTarget) || !has(self.source.store) || !has(self.source.store.method) || self.source.store.method
                    == ''physical'''
              properties:
                source:
                  description: What to restore. Exactly one of `backup`, `schedule` and `store` is set.
                  type: object
                  x-kubernetes-validations:
                    - message: set exactly one of backup (a Backup in this namespace), schedule (the newest good one of a
                        BackupSchedule) and store (a backup in a store)
                      rule: '[has(self.backup), has(self.schedule), has(self.store)].filter(x, x).size() == 1'
                  properties:
                    backup:
                      description: A Backup in the same namespace.
                      required:
                        - name
                      type: object
                      properties:
                        name:
                          description: The Backup's name; it must be complete.
                          maxLength: 253
                          minLength: 1
                          pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
                          type: string
                    schedule:
                      description: A BackupSchedule in the same namespace.
                      required:
                        - name
                      type: object
                      properties:
                        name:
                          description: Its newest good Backup is taken; with a recovery target the newest physical one that
                            ended before it. For `xid` and `name`, and where no Backup object is as old as the target, it
                            is chosen among all that lie beside its newest one in the store.
                          maxLength: 253
                          minLength: 1
                          pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
                          type: string
                    store:
                      description: A backup in a store that no Backup object speaks of, such as one of a lost Kubernetes cluster.
                      type: object
                      x-kubernetes-validations:
                        - message: 'set exactly one of s3, gcs and local: a store is of one kind'
                          rule: '[has(self.s3), has(self.gcs), has(self.local)].filter(x, x).size() == 1'
                        - fieldPath: .asOf
                          message: 'asOf goes with s3 only: stores of other kinds are read as they are now'
                          rule: '!has(self.asOf) || has(self.s3)'
                        - message: 'a restore reads an existing volume: set local.claimName'
                          rule: '!has(self.local) || has(self.local.claimName)'
                      properties:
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
                                  description: From the moment of writing. Longer than retention keeps backups, and than the
                                    recovery window.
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
                              description: If absent, the identity that Google gives to the Pods (workload identity, or that
                                of the node).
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
                        cluster:
                          description: The folder of the backed-up cluster below the store's prefix; needed when the store
                            holds several clusters.
                          maxLength: 256
                          minLength: 1
                          pattern: ^[-_.a-zA-Z0-9/]+$
                          type: string
                        backupId:
                          description: File name with or without endings, or its id; if absent the newest complete backup,
                            for a recovery target the newest good one that ended before it. Where nothing tells which one
                            that is, as for a `name`, it is the oldest from which WAL leads on, and an id makes it faster.
                          maxLength: 200
                          minLength: 1
                          pattern: ^[-_.:%a-zA-Z0-9]+$
                          type: string
                        method:
                          description: Which backups are looked at; `physical` if `recoveryTarget` is set, else `logical`.
                          enum:
                            - logical
                            - physical
                          type: string
                        keySecret:
                          description: The key it was encrypted with; absent only for a backup that is not encrypted.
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
                        asOf:
                          description: Reads what the bucket held at this time (RFC 3339, with its zone), for backups that
                            were deleted or overwritten since. The bucket must keep versions.
                          maxLength: 40
                          pattern: ^\d{4}-\d{2}-\d{2}T\d{2}:\d{2}:\d{2}(\.\d{1,9})?(Z|[+-]\d{2}:\d{2})$
                          type: string
                target:
                  description: The cluster to restore into, in the same namespace.
                  required:
                    - cluster
                  type: object
                  x-kubernetes-validations:
                    - fieldPath: .cluster
                      message: 'a cluster''s name cannot end in -backup, because another cluster''s objects may be called
                        so: choose another name'
                      rule: '!self.cluster.endsWith(''-backup'')'
                    - fieldPath: .cluster
                      message: 'a cluster''s name cannot end in -pooler, because another cluster''s objects may be called
                        so: choose another name'
                      rule: '!self.cluster.endsWith(''-pooler'')'
                  properties:
                    cluster:
                      description: A new name makes a new DatabaseCluster; an existing one needs `inPlace`.
                      maxLength: 40
                      minLength: 1
                      pattern: ^[a-z]([-a-z0-9]*[a-z0-9])?$
                      type: string
                    overrides:
                      description: For a new cluster only.
                      type: object
                      x-kubernetes-validations:
                        - fieldPath: .parameters
                          message: parameter names are written in lower case with at most one dot, as in work_mem and pgaudit.log
                          rule: '!has(self.parameters) || self.parameters.all(name, name.matches(''^[a-z_][a-z0-9_]*([.][a-z_][a-z0-9_]*)?$''))'
                        - fieldPath: .parameters
                          message: 'parameter fsync belongs to Matriarch: it stays on, because an acknowledged write must
                            be on disk. Remove it from parameters'
                          rule: '!has(self.parameters) || !(''fsync'' in self.parameters)'
                        - fieldPath: .parameters
                          message: 'parameter full_page_writes belongs to Matriarch: it stays on, because an acknowledged
                            write must be on disk. Remove it from parameters'
                          rule: '!has(self.parameters) || !(''full_page_writes'' in self.parameters)'
                        - fieldPath: .parameters
                          message: 'parameter data_checksums belongs to Matriarch: it stays on, because an acknowledged write
                            must be on disk. Remove it from parameters'
                          rule: '!has(self.parameters) || !(''data_checksums'' in self.parameters)'
                        - fieldPath: .parameters
                          message: 'parameter synchronous_commit belongs to Matriarch: it stays on, because a failover would
                            lose writes acknowledged under less; a session may lower it for itself. Remove it from parameters'
                          rule: '!has(self.parameters) || !(''synchronous_commit'' in self.parameters)'
                        - fieldPath: .parameters
                          message: 'parameter data_sync_retry belongs to Matriarch: it hides damaged data, and damage must
                            stop the instance. Remove it from parameters'
                          rule: '!has(self.parameters) || !(''data_sync_retry'' in self.parameters)'
                        - fieldPath: .parameters
                          message: 'parameter ignore_checksum_failure belongs to Matriarch: it hides damaged data, and damage
                            must stop the instance. Remove it from parameters'
                          rule: '!has(self.parameters) || !(''ignore_checksum_failure'' in self.parameters)'
                        - fieldPath: .parameters
                          message: 'parameter ignore_invalid_pages belongs to Matriarch: it hides damaged data, and damage
                            must stop the instance. Remove it from parameters'
                          rule: '!has(self.parameters) || !(''ignore_invalid_pages'' in self.parameters)'
                        - fieldPath: .parameters
                          message: 'parameter zero_damaged_pages belongs to Matriarch: it hides damaged data, and damage must
                            stop the instance. Remove it from parameters'
                          rule: '!has(self.parameters) || !(''zero_damaged_pages'' in self.parameters)'
                        - fieldPath: .parameters
                          message: 'parameter hot_standby belongs to Matriarch: replication and failover are built on it;
                            use spec.replication. Remove it from parameters'
                          rule: '!has(self.parameters) || !(''hot_standby'' in self.parameters)'
                        - fieldPath: .parameters
                          message: 'parameter hot_standby_feedback belongs to Matriarch: replication and failover are built
                            on it; use spec.replication. Remove it from parameters'
                          rule: '!has(self.parameters) || !(''hot_standby_feedback'' in self.parameters)'
                        - fieldPath: .parameters
                          message: 'parameter max_slot_wal_keep_size belongs to Matriarch: replication and failover are built
                            on it; use spec.replication. Remove it from parameters'
                          rule: '!has(self.parameters) || !(''max_slot_wal_keep_size'' in self.parameters)'
                        - fieldPath: .parameters
                          message: 'parameter primary_conninfo belongs to Matriarch: replication and failover are built on
                            it; use spec.replication. Remove it from parameters'
                          rule: '!has(self.parameters) || !(''primary_conninfo'' in self.parameters)'
                        - fieldPath: .parameters
                          message: 'parameter primary_slot_name belongs to Matriarch: replication and failover are built on
                            it; use spec.replication. Remove it from parameters'
                          rule: '!has(self.parameters) || !(''primary_slot_name'' in self.parameters)'
                        - fieldPath: .parameters
                          message: 'parameter recovery_min_apply_delay belongs to Matriarch: replication and failover are
                            built on it; use spec.replication. Remove it from parameters'
                          rule: '!has(self.parameters) || !(''recovery_min_apply_delay'' in self.parameters)'
                        - fieldPath: .parameters
                          message: 'parameter sync_replication_slots belongs to Matriarch: replication and failover are built
                            on it; use spec.replication. Remove it from parameters'
                          rule: '!has(self.parameters) || !(''sync_replication_slots'' in self.parameters)'
                        - fieldPath: .parameters
                          message: 'parameter synchronized_standby_slots belongs to Matriarch: replication and failover are
                            built on it; use spec.replication. Remove it from parameters'
                          rule: '!has(self.parameters) || !(''synchronized_standby_slots'' in self.parameters)'
                        - fieldPath: .parameters
                          message: 'parameter synchronous_standby_names belongs to Matriarch: replication and failover are
                            built on it; use spec.replication. Remove it from parameters'
                          rule: '!has(self.parameters) || !(''synchronous_standby_names'' in self.parameters)'
                        - fieldPath: .parameters
                          message: 'parameter wal_level belongs to Matriarch: replication and failover are built on it; use
                            spec.replication. Remove it from parameters'
                          rule: '!has(self.parameters) || !(''wal_level'' in self.parameters)'
                        - fieldPath: .parameters
                          message: 'parameter wal_log_hints belongs to Matriarch: replication and failover are built on it;
                            use spec.replication. Remove it from parameters'
                          rule: '!has(self.parameters) || !(''wal_log_hints'' in self.parameters)'
                        - fieldPath: .parameters
                          message: 'parameter wal_receiver_create_temp_slot belongs to Matriarch: replication and failover
                            are built on it; use spec.replication. Remove it from parameters'
                          rule: '!has(self.parameters) || !(''wal_receiver_create_temp_slot'' in self.parameters)'
                        - fieldPath: .parameters
                          message: 'parameter wal_receiver_status_interval belongs to Matriarch: replication and failover
                            are built on it; use spec.replication. Remove it from parameters'
                          rule: '!has(self.parameters) || !(''wal_receiver_status_interval'' in self.parameters)'
                        - fieldPath: .parameters
                          message: 'parameter wal_receiver_timeout belongs to Matriarch: replication and failover are built
                            on it; use spec.replication. Remove it from parameters'
                          rule: '!has(self.parameters) || !(''wal_receiver_timeout'' in self.parameters)'
                        - fieldPath: .parameters
                          message: 'parameter wal_retrieve_retry_interval belongs to Matriarch: replication and failover are
                            built on it; use spec.replication. Remove it from parameters'
                          rule: '!has(self.parameters) || !(''wal_retrieve_retry_interval'' in self.parameters)'
                        - fieldPath: .parameters
                          message: 'parameter wal_sender_timeout belongs to Matriarch: replication and failover are built
                            on it; use spec.replication. Remove it from parameters'
                          rule: '!has(self.parameters) || !(''wal_sender_timeout'' in self.parameters)'
                        - fieldPath: .parameters
                          message: 'parameter archive_cleanup_command belongs to Matriarch: recovery is run by the agent;
                            make a Restore to go back in time. Remove it from parameters'
                          rule: '!has(self.parameters) || !(''archive_cleanup_command'' in self.parameters)'
                        - fieldPath: .parameters
                          message: 'parameter recovery_end_command belongs to Matriarch: recovery is run by the agent; make
                            a Restore to go back in time. Remove it from parameters'
                          rule: '!has(self.parameters) || !(''recovery_end_command'' in self.parameters)'
                        - fieldPath: .parameters
                          message: 'parameter recovery_target belongs to Matriarch: recovery is run by the agent; make a Restore
                            to go back in time. Remove it from parameters'
                          rule: '!has(self.parameters) || !(''recovery_target'' in self.parameters)'
                        - fieldPath: .parameters
                          message: 'parameter recovery_target_action belongs to Matriarch: recovery is run by the agent; make
                            a Restore to go back in time. Remove it from parameters'
                          rule: '!has(self.parameters) || !(''recovery_target_action'' in self.parameters)'
                        - fieldPath: .parameters
                          message: 'parameter recovery_target_inclusive belongs to Matriarch: recovery is run by the agent;
                            make a Restore to go back in time. Remove it from parameters'
                          rule: '!has(self.parameters) || !(''recovery_target_inclusive'' in self.parameters)'
                        - fieldPath: .parameters
                          message: 'parameter recovery_target_lsn belongs to Matriarch: recovery is run by the agent; make
                            a Restore to go back in time. Remove it from parameters'
                          rule: '!has(self.parameters) || !(''recovery_target_lsn'' in self.parameters)'
                        - fieldPath: .parameters
                          message: 'parameter recovery_target_name belongs to Matriarch: recovery is run by the agent; make
                            a Restore to go back in time. Remove it from parameters'
                          rule: '!has(self.parameters) || !(''recovery_target_name'' in self.parameters)'
                        - fieldPath: .parameters
                          message: 'parameter recovery_target_time belongs to Matriarch: recovery is run by the agent; make
                            a Restore to go back in time. Remove it from parameters'
                          rule: '!has(self.parameters) || !(''recovery_target_time'' in self.parameters)'
                        - fieldPath: .parameters
                          message: 'parameter recovery_target_timeline belongs to Matriarch: recovery is run by the agent;
                            make a Restore to go back in time. Remove it from parameters'
                          rule: '!has(self.parameters) || !(''recovery_target_timeline'' in self.parameters)'
                        - fieldPath: .parameters
                          message: 'parameter recovery_target_xid belongs to Matriarch: recovery is run by the agent; make
                            a Restore to go back in time. Remove it from parameters'
                          rule: '!has(self.parameters) || !(''recovery_target_xid'' in self.parameters)'
                        - fieldPath: .parameters
                          message: 'parameter restore_command belongs to Matriarch: recovery is run by the agent; make a Restore
                            to go back in time. Remove it from parameters'
                          rule: '!has(self.parameters) || !(''restore_command'' in self.parameters)'
                        - fieldPath: .parameters
                          message: 'parameter update_process_title belongs to Matriarch: the agent sees by it what a recovery
                            waits for. Remove it from parameters'
                          rule: '!has(self.parameters) || !(''update_process_title'' in self.parameters)'
                        - fieldPath: .parameters
                          message: 'parameter archive_command belongs to Matriarch: the WAL archive is run by Matriarch; use
                            spec.backup. Remove it from parameters'
                          rule: '!has(self.parameters) || !(''archive_command'' in self.parameters)'
                        - fieldPath: .parameters
                          message: 'parameter archive_library belongs to Matriarch: the WAL archive is run by Matriarch; use
                            spec.backup. Remove it from parameters'
                          rule: '!has(self.parameters) || !(''archive_library'' in self.parameters)'
                        - fieldPath: .parameters
                          message: 'parameter archive_mode belongs to Matriarch: the WAL archive is run by Matriarch; use
                            spec.backup. Remove it from parameters'
                          rule: '!has(self.parameters) || !(''archive_mode'' in self.parameters)'
                        - fieldPath: .parameters
                          message: 'parameter archive_timeout belongs to Matriarch: the WAL archive is run by Matriarch; use
                            spec.backup. Remove it from parameters'
                          rule: '!has(self.parameters) || !(''archive_timeout'' in self.parameters)'
                        - fieldPath: .parameters
                          message: 'parameter bonjour belongs to Matriarch: clients and instances find each other by it. Remove
                            it from parameters'
                          rule: '!has(self.parameters) || !(''bonjour'' in self.parameters)'
                        - fieldPath: .parameters
                          message: 'parameter bonjour_name belongs to Matriarch: clients and instances find each other by
                            it. Remove it from parameters'
                          rule: '!has(self.parameters) || !(''bonjour_name'' in self.parameters)'
                        - fieldPath: .parameters
                          message: 'parameter cluster_name belongs to Matriarch: clients and instances find each other by
                            it. Remove it from parameters'
                          rule: '!has(self.parameters) || !(''cluster_name'' in self.parameters)'
                        - fieldPath: .parameters
                          message: 'parameter listen_addresses belongs to Matriarch: clients and instances find each other
                            by it. Remove it from parameters'
                          rule: '!has(self.parameters) || !(''listen_addresses'' in self.parameters)'
                        - fieldPath: .parameters
                          message: 'parameter port belongs to Matriarch: clients and instances find each other by it. Remove
                            it from parameters'
                          rule: '!has(self.parameters) || !(''port'' in self.parameters)'
                        - fieldPath: .parameters
                          message: 'parameter unix_socket_directories belongs to Matriarch: clients and instances find each
                            other by it. Remove it from parameters'
                          rule: '!has(self.parameters) || !(''unix_socket_directories'' in self.parameters)'
                        - fieldPath: .parameters
                          message: 'parameter unix_socket_group belongs to Matriarch: clients and instances find each other
                            by it. Remove it from parameters'
                          rule: '!has(self.parameters) || !(''unix_socket_group'' in self.parameters)'
                        - fieldPath: .parameters
                          message: 'parameter unix_socket_permissions belongs to Matriarch: clients and instances find each
                            other by it. Remove it from parameters'
                          rule: '!has(self.parameters) || !(''unix_socket_permissions'' in self.parameters)'
                        - fieldPath: .parameters
                          message: 'parameter gss_accept_delegation belongs to Matriarch: certificates and logins are managed
                            by Matriarch. Remove it from parameters'
                          rule: '!has(self.parameters) || !(''gss_accept_delegation'' in self.parameters)'
                        - fieldPath: .parameters
                          message: 'parameter krb_caseins_users belongs to Matriarch: certificates and logins are managed
                            by Matriarch. Remove it from parameters'
                          rule: '!has(self.parameters) || !(''krb_caseins_users'' in self.parameters)'
                        - fieldPath: .parameters
                          message: 'parameter krb_server_keyfile belongs to Matriarch: certificates and logins are managed
                            by Matriarch. Remove it from parameters'
                          rule: '!has(self.parameters) || !(''krb_server_keyfile'' in self.parameters)'
                        - fieldPath: .parameters
                          message: 'parameter password_encryption belongs to Matriarch: certificates and logins are managed
                            by Matriarch. Remove it from parameters'
                          rule: '!has(self.parameters) || !(''password_encryption'' in self.parameters)'
                        - fieldPath: .parameters
                          message: 'parameter ssl belongs to Matriarch: certificates and logins are managed by Matriarch.
                            Remove it from parameters'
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
                          message: 'parameter ssl_dh_params_file belongs to Matriarch: certificates and logins are managed
                            by Matriarch. Remove it from parameters'
                          rule: '!has(self.parameters) || !(''ssl_dh_params_file'' in self.parameters)'
                        - fieldPath: .parameters
                          message: 'parameter ssl_ecdh_curve belongs to Matriarch: certificates and logins are managed by
                            Matriarch. Remove it from parameters'
                          rule: '!has(self.parameters) || !(''ssl_ecdh_curve'' in self.parameters)'
                        - fieldPath: .parameters
                          message: 'parameter ssl_key_file belongs to Matriarch: certificates and logins are managed by Matriarch.
                            Remove it from parameters'
                          rule: '!has(self.parameters) || !(''ssl_key_file'' in self.parameters)'
                        - fieldPath: .parameters
                          message: 'parameter ssl_max_protocol_version belongs to Matriarch: certificates and logins are managed
                            by Matriarch. Remove it from parameters'
                          rule: '!has(self.parameters) || !(''ssl_max_protocol_version'' in self.parameters)'
                        - fieldPath: .parameters
                          message: 'parameter ssl_min_protocol_version belongs to Matriarch: certificates and logins are managed
                            by Matriarch. Remove it from parameters'
                          rule: '!has(self.parameters) || !(''ssl_min_protocol_version'' in self.parameters)'
                        - fieldPath: .parameters
                          message: 'parameter ssl_passphrase_command belongs to Matriarch: certificates and logins are managed
                            by Matriarch. Remove it from parameters'
                          rule: '!has(self.parameters) || !(''ssl_passphrase_command'' in self.parameters)'
                        - fieldPath: .parameters
                          message: 'parameter ssl_passphrase_command_supports_reload belongs to Matriarch: certificates and
                            logins are managed by Matriarch. Remove it from parameters'
                          rule: '!has(self.parameters) || !(''ssl_passphrase_command_supports_reload'' in self.parameters)'
                        - fieldPath: .parameters
                          message: 'parameter ssl_prefer_server_ciphers belongs to Matriarch: certificates and logins are
                            managed by Matriarch. Remove it from parameters'
                          rule: '!has(self.parameters) || !(''ssl_prefer_server_ciphers'' in self.parameters)'
                        - fieldPath: .parameters
                          message: 'parameter config_file belongs to Matriarch: files have their fixed places in the container.
                            Remove it from parameters'
                          rule: '!has(self.parameters) || !(''config_file'' in self.parameters)'
                        - fieldPath: .parameters
                          message: 'parameter data_directory belongs to Matriarch: files have their fixed places in the container.
                            Remove it from parameters'
                          rule: '!has(self.parameters) || !(''data_directory'' in self.parameters)'
                        - fieldPath: .parameters
                          message: 'parameter dynamic_library_path belongs to Matriarch: files have their fixed places in
                            the container. Remove it from parameters'
                          rule: '!has(self.parameters) || !(''dynamic_library_path'' in self.parameters)'
                        - fieldPath: .parameters
                          message: 'parameter external_pid_file belongs to Matriarch: files have their fixed places in the
                            container. Remove it from parameters'
                          rule: '!has(self.parameters) || !(''external_pid_file'' in self.parameters)'
                        - fieldPath: .parameters
                          message: 'parameter hba_file belongs to Matriarch: files have their fixed places in the container.
                            Remove it from parameters'
                          rule: '!has(self.parameters) || !(''hba_file'' in self.parameters)'
                        - fieldPath: .parameters
                          message: 'parameter ident_file belongs to Matriarch: files have their fixed places in the container.
                            Remove it from parameters'
                          rule: '!has(self.parameters) || !(''ident_file'' in self.parameters)'
                        - fieldPath: .parameters
                          message: 'parameter jit_provider belongs to Matriarch: files have their fixed places in the container.
                            Remove it from parameters'
                          rule: '!has(self.parameters) || !(''jit_provider'' in self.parameters)'
                        - fieldPath: .parameters
                          message: 'parameter stats_temp_directory belongs to Matriarch: files have their fixed places in
                            the container. Remove it from parameters'
                          rule: '!has(self.parameters) || !(''stats_temp_directory'' in self.parameters)'
                        - fieldPath: .parameters
                          message: 'parameter allow_alter_system belongs to Matriarch: the agent decides when PostgreSQL restarts
                            and with which settings. Remove it from parameters'
                          rule: '!has(self.parameters) || !(''allow_alter_system'' in self.parameters)'
                        - fieldPath: .parameters
                          message: 'parameter exit_on_error belongs to Matriarch: the agent decides when PostgreSQL restarts
                            and with which settings. Remove it from parameters'
                          rule: '!has(self.parameters) || !(''exit_on_error'' in self.parameters)'
                        - fieldPath: .parameters
                          message: 'parameter restart_after_crash belongs to Matriarch: the agent decides when PostgreSQL
                            restarts and with which settings. Remove it from parameters'
                          rule: '!has(self.parameters) || !(''restart_after_crash'' in self.parameters)'
                        - fieldPath: .parameters
                          message: 'parameter event_source belongs to Matriarch: logs go to the container''s output. Remove
                            it from parameters'
                          rule: '!has(self.parameters) || !(''event_source'' in self.parameters)'
                        - fieldPath: .parameters
                          message: 'parameter log_destination belongs to Matriarch: logs go to the container''s output. Remove
                            it from parameters'
                          rule: '!has(self.parameters) || !(''log_destination'' in self.parameters)'
                        - fieldPath: .parameters
                          message: 'parameter log_directory belongs to Matriarch: logs go to the container''s output. Remove
                            it from parameters'
                          rule: '!has(self.parameters) || !(''log_directory'' in self.parameters)'
                        - fieldPath: .parameters
                          message: 'parameter log_file_mode belongs to Matriarch: logs go to the container''s output. Remove
                            it from parameters'
                          rule: '!has(self.parameters) || !(''log_file_mode'' in self.parameters)'
                        - fieldPath: .parameters
                          message: 'parameter log_filename belongs to Matriarch: logs go to the container''s output. Remove
                            it from parameters'
                          rule: '!has(self.parameters) || !(''log_filename'' in self.parameters)'
                        - fieldPath: .parameters
                          message: 'parameter log_rotation_age belongs to Matriarch: logs go to the container''s output. Remove
                            it from parameters'
                          rule: '!has(self.parameters) || !(''log_rotation_age'' in self.parameters)'
                        - fieldPath: .parameters
                          message: 'parameter log_rotation_size belongs to Matriarch: logs go to the container''s output.
                            Remove it from parameters'
                          rule: '!has(self.parameters) || !(''log_rotation_size'' in self.parameters)'
                        - fieldPath: .parameters
                          message: 'parameter log_truncate_on_rotation belongs to Matriarch: logs go to the container''s output.
                            Remove it from parameters'
                          rule: '!has(self.parameters) || !(''log_truncate_on_rotation'' in self.parameters)'
                        - fieldPath: .parameters
                          message: 'parameter logging_collector belongs to Matriarch: logs go to the container''s output.
                            Remove it from parameters'
                          rule: '!has(self.parameters) || !(''logging_collector'' in self.parameters)'
                        - fieldPath: .parameters
                          message: 'parameter syslog_facility belongs to Matriarch: logs go to the container''s output. Remove
                            it from parameters'
                          rule: '!has(self.parameters) || !(''syslog_facility'' in self.parameters)'
                        - fieldPath: .parameters
                          message: 'parameter syslog_ident belongs to Matriarch: logs go to the container''s output. Remove
                            it from parameters'
                          rule: '!has(self.parameters) || !(''syslog_ident'' in self.parameters)'
                        - fieldPath: .parameters
                          message: 'parameter syslog_sequence_numbers belongs to Matriarch: logs go to the container''s output.
                            Remove it from parameters'
                          rule: '!has(self.parameters) || !(''syslog_sequence_numbers'' in self.parameters)'
                        - fieldPath: .parameters
                          message: 'parameter syslog_split_messages belongs to Matriarch: logs go to the container''s output.
                            Remove it from parameters'
                          rule: '!has(self.parameters) || !(''syslog_split_messages'' in self.parameters)'
                      properties:
                        instances:
                          description: As many as the backed-up cluster had if absent.
                          maximum: 9
                          minimum: 1
                          type: integer
                        storage:
                          description: The volumes of the new cluster.
                          type: object
                          x-kubernetes-validations:
                            - fieldPath: .size
                              message: 'size must be 256Mi or more, because PostgreSQL needs that much when it is empty: write
                                a unit, as in 10Gi'
                              rule: '!has(self.size) || quantity(self.size).compareTo(quantity(''256Mi'')) >= 0'
                          properties:
                            size:
                              description: At least what the data takes.
                              maxLength: 32
                              minLength: 1
                              pattern: ^(\d+(\.\d+)?|\.\d+)([eE][-+]?\d{1,2}|m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$
                              type: string
                            storageClassName:
                              description: The Kubernetes cluster's default class if absent.
                              maxLength: 253
                              minLength: 1
                              pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
                              type: string
                        resources:
                          description: What each instance's container asks for, as in a Pod.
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
                            - message: 'limits.memory is below 128Mi, with which no instance starts; m stands for thousandths
                                of a byte: write 512Mi'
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
                                    description: '`preferred` if absent. With `required` an instance without a place of its
                                      own stays Pending.'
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
                          description: Merged over the backed-up cluster's parameters, name by name.
                          maxProperties: 200
                          type: object
                          additionalProperties:
                            maxLength: 4096
                            x-kubernetes-int-or-string: true
                        backup:
                          description: In place of the backed-up cluster's stores.
                          required:
                            - stores
                          type: object
                          x-kubernetes-validations:
                            - fieldPath: .jobMemory
                              message: 'jobMemory is below 256Mi, which every Job has: write more, such as 2Gi, or leave it
                                out'
                              rule: '!has(self.jobMemory) || quantity(self.jobMemory).compareTo(quantity(''256Mi'')) >= 0'
                            - fieldPath: .walArchive.store
                              message: 'walArchive.store names no s3 or gcs store of stores: a bucket is needed, because every
                                instance writes to it, and a volume can''t be mounted by all of them'
                              rule: '!has(self.walArchive) || (has(self.walArchive.enabled) && !self.walArchive.enabled) ||
                                (has(self.walArchive.store) ? self.stores.exists(s, s.name == self.walArchive.store && (has(s.s3)
                                || has(s.gcs))) : size(self.stores) > 0 && (has(self.stores[0].s3) || has(self.stores[0].gcs)))'
                          properties:
                            stores:
                              description: The first is the default of Backup and BackupSchedule.
                              maxItems: 8
                              type: array
                              x-kubernetes-list-map-keys:
                                - name
                              x-kubernetes-list-type: map
                              items:
                                description: A place for a cluster's backups, maybe with a key of its own. Exactly one of
                                  `s3`, `gcs` and `local` is set.
                                required:
                                  - name
                                type: object
                                x-kubernetes-validations:
                                  - message: 'set exactly one of s3, gcs and local: a store is of one kind'
                                    rule: '[has(self.s3), has(self.gcs), has(self.local)].filter(x, x).size() == 1'
                                  - fieldPath: .encryption
                                    message: 'encryption of a store names no key: set its keySecret, or leave encryption out,
                                      and the store has the key of spec.backup.encryption'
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
                                        description: Certificates that the endpoint is checked against instead of the public
                                          ones.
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
                                        description: 'Used by retention and expiry alone: `credentials` then need no right
                                          to delete.'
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
                                        description: What is written can neither be deleted nor replaced for so long. The
                                          bucket must have been made with it.
                                        required:
                                          - mode
                                          - days
                                        type: object
                                        properties:
                                          mode:
                                            description: '`Compliance` binds everybody, the account''s owner too; `Governance`
                                              yields to who may bypass it.'
                                            enum:
                                              - Governance
                                              - Compliance
                                            type: string
                                          days:
                                            description: From the moment of writing. Longer than retention keeps backups,
                                              and than the recovery window.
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
                                        message: 'no bucket''s name begins with goog or holds google, as Google makes none:
                                          name an existing one'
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
                                        description: Address of the server; absent for Google's own. One without TLS is sent
                                          no credentials.
                                        maxLength: 512
                                        pattern: ^https?://[^/?#\s]+/?$
                                        type: string
                                      credentials:
                                        description: If absent, the identity that Google gives to the Pods (workload identity,
                                          or that of the node).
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
                                        description: Certificates that the endpoint is checked against instead of the public
                                          ones.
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
                                        description: 'The bucket''s project, for the client library. No request needs it:
                                          a bucket''s name is unique among all.'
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
                                    description: 'In place of `spec.backup.encryption` for what goes to this store: backups,
                                      and the WAL archive if it is here.'
                                    type: object
                                    x-kubernetes-validations:
                                      - fieldPath: .disabled
                                        message: 'backups are encrypted: to store them readable for everybody write disabled:
                                          i-accept-plaintext-backups'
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
                                            description: The key within it that holds the base64 of 32 random bytes; `key`
                                              if absent.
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
                            compression:
                              description: '`gzip` if absent.'
                              enum:
                                - gzip
                                - none
                              type: string
                            walArchive:
                              description: Continuous archiving. If absent, it begins by itself with the first physical Backup
                                into the first of `stores`, if that is of kind `s3` or `gcs`.
                              type: object
                              x-kubernetes-validations:
                                - fieldPath: .maxRate
                                  message: 'maxRate is in bytes a second and at least 1Mi: with less, a cluster that writes
                                    anything falls behind for ever'
                                  rule: '!has(self.maxRate) || quantity(self.maxRate).compareTo(quantity(''1Mi'')) >= 0'
                              properties:
                                enabled:
                                  description: '`false`: never. Switching between never and ever replaces the Pods one by
                                    one, with a switchover.'
                                  type: boolean
                                store:
                                  description: The one of `stores` that it goes to, of kind `s3` or `gcs`. If absent, the
                                    first, and once it has worked there, that one also when another is put in front.
                                  maxLength: 40
                                  minLength: 1
                                  pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                                  type: string
                                maxRate:
                                  description: Bytes a second that an instance may send, such as `20Mi`; not limited if absent.
                                    It must be more than the cluster writes in the long run, or the volumes fill with what
                                    waits.
                                  maxLength: 32
                                  minLength: 1
                                  pattern: ^(\d+(\.\d+)?|\.\d+)([eE][-+]?\d{1,2}|m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$
                                  type: string
                                recoveryWindowDays:
                                  description: For so many days back WAL stays, and the physical backup that its first moment
                                    needs; 30 if absent. What a backup needs stays for longer.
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
                              description: The least memory limit of Jobs that read or write backups, such as `2Gi`, for rows
                                of more than 50 MB of text. If absent, what databases of this size need, from 256Mi on.
                              maxLength: 32
                              minLength: 1
                              pattern: ^(\d+(\.\d+)?|\.\d+)([eE][-+]?\d{1,2}|m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$
                              type: string
                        image:
                          description: The backed-up cluster's own if absent.
                          maxLength: 512
                          minLength: 1
                          type: string
                        imagePullSecrets:
                          description: Secrets for the registry of the images. The backed-up cluster's own if absent; when
                            that is gone, none.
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
                          description: The backed-up cluster's own if absent.
                          maxProperties: 16
                          type: object
                          additionalProperties:
                            maxLength: 1024
                            type: string
                        bootstrap:
                          description: The application's database and its owner, to which the Secret `<cluster>-app` leads.
                            If absent those of the backed-up cluster's spec; when that is gone, those that the backup names,
                            else `app`.
                          type: object
                          x-kubernetes-validations:
                            - fieldPath: .database
                              message: 'database cannot be postgres, template0, template1 or pgbouncer, nor begin with matriarch_restore_,
                                because such a database is not the application''s own: choose another name'
                              rule: '!has(self.database) || !(self.database in [''postgres'', ''template0'', ''template1'',
                                ''pgbouncer''] || self.database.startsWith(''matriarch_restore_''))'
                            - fieldPath: .owner
                              message: 'owner cannot be postgres, public, none, current_user, current_role or session_user,
                                nor begin with pg_ or matriarch_, because PostgreSQL and Matriarch keep these names for themselves:
                                choose another name'
                              rule: '!has(self.owner) || !(self.owner in [''postgres'', ''public'', ''none'', ''current_user'',
                                ''current_role'', ''session_user''] || self.owner.startsWith(''pg_'') || self.owner.startsWith(''matriarch_''))'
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
                recoveryTarget:
                  description: For physical backups, whose WAL archive is replayed. If absent, a backup is restored as it
                    ended, without the archive.
                  type: object
                  x-kubernetes-validations:
                    - message: set exactly one of to (latest or immediate), time, lsn, xid and name
                      rule: '[has(self.to), has(self.time), has(self.lsn), has(self.xid), has(self.name)].filter(x, x).size()
                        == 1'
                  properties:
                    to:
                      description: '`latest`: the end of all archived WAL; `immediate`: as soon as the backup is consistent.'
                      enum:
                        - latest
                        - immediate
                      type: string
                    time:
                      description: All that was committed up to and with this moment, such as `2026-03-01T14:05:00Z`; the
                        zone is needed.
                      maxLength: 40
                      pattern: ^\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d([.]\d{1,6})?(Z|[+-]\d\d:\d\d)$
                      type: string
                    lsn:
                      description: A position in the write-ahead log, such as `0/3000148`; what was committed before it. A
                        record that begins there is not replayed.
                      maxLength: 17
                      pattern: ^[0-9A-Fa-f]{1,8}/[0-9A-Fa-f]{1,8}$
                      type: string
                    xid:
                      description: A transaction's number, the last one that counts.
                      maxLength: 20
                      pattern: ^[0-9]{1,20}$
                      type: string
                    name:
                      description: A restore point, made by `pg_create_restore_point`.
                      maxLength: 63
                      minLength: 1
                      type: string
                inPlace:
                  description: 'Replaces the data of a cluster, after a safety backup of it. Clients are refused from before
                    the safety backup until the data is replaced. By a logical backup it is replaced database by database.
                    By a physical one all of it: the instances are stopped, and the replaced data is kept on the primary''s
                    volume until that is confirmed to be superfluous.'
                  required:
                    - confirm
                  type: object
                  properties:
                    confirm:
                      description: The name of the cluster whose data is to be replaced.
                      maxLength: 63
                      type: string
                    skipSafetyBackup:
                      description: 'For a physical backup: replace also what cannot be backed up any more. The replaced data
                        is kept in any case.'
                      type: boolean
                    applicationSelector:
                      description: Deployments and StatefulSets that are scaled to nothing before the safety backup, and back
                        to what they were when the Restore is over, however it ends.
                      required:
                        - matchLabels
                      type: object
                      x-kubernetes-validations:
                        - fieldPath: .matchLabels
                          message: 'matchLabels has a name that no label can have: write labels as `kubectl get deploy --show-labels`
                            shows them'
                          rule: self.matchLabels.all(k, k.matches('^([a-z0-9.-]{1,253}/)?[A-Za-z0-9]([A-Za-z0-9_.-]{0,61}[A-Za-z0-9])?$'))
                      properties:
                        matchLabels:
                          description: Labels that a Deployment or StatefulSet has, all of them.
                          maxProperties: 16
                          minProperties: 1
                          type: object
                          additionalProperties:
                            maxLength: 63
                            pattern: ^([A-Za-z0-9]([A-Za-z0-9_.-]*[A-Za-z0-9])?)?$
                            type: string
                maxRate:
                  description: Bytes a second of the backup, and of WAL, that are fetched and written at most, counted as
                    they are once decompressed, such as `50Mi`; not limited if absent.
                  maxLength: 32
                  minLength: 1
                  pattern: ^(\d+(\.\d+)?|\.\d+)([eE][-+]?\d{1,2}|m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$
                  type: string
            status:
              description: The restore as it was last seen.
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
                backupName:
                  description: The backup that is restored, resolved to its file name.
                  type: string
                checked:
                  description: What the check of the backup found; the restore takes this one and no other.
                  type: object
                  properties:
                    folder:
                      description: The backed-up cluster's, below what `source.store` says; absent where that says all.
                      maxLength: 1024
                      type: string
                    manifestSha256:
                      type: string
                    takenAt:
                      description: 'The moment whose data it holds: when a logical backup began, when a physical one ended.'
                      format: date-time
                      type: string
                    postgresVersion:
                      type: string
                    sizeBytes:
                      description: Before compression.
                      format: int64
                      type: integer
                    database:
                      description: The largest database in it.
                      type: string
                    owner:
                      type: string
                sourceWal:
                  description: What the archive has to hold; absent where the source could not be asked.
                  required:
                    - timeline
                    - lsn
                  type: object
                  properties:
                    timeline:
                      type: integer
                    lsn:
                      maxLength: 32
                      type: string
                location:
                  maxLength: 1024
                  type: string
                targetUid:
                  description: uid of the DatabaseCluster that is restored into.
                  type: string
                safetyBackup:
                  description: The Backup taken before data was replaced.
                  type: string
                startedAt:
                  format: date-time
                  type: string
                finishedAt:
                  format: date-time
                  type: string
                step:
                  description: The step at work.
                  maxLength: 64
                  type: string
                steps:
                  maxItems: 24
                  type: array
                  x-kubernetes-list-map-keys:
                    - name
                  x-kubernetes-list-type: map
                  items:
                    description: One step of a longer procedure.
                    required:
                      - name
                      - state
                    type: object
                    properties:
                      name:
                        maxLength: 64
                        minLength: 1
                        type: string
                      state:
                        description: pending, running, done, failed or skipped.
                        maxLength: 32
                        type: string
                      startedAt:
                        format: date-time
                        type: string
                      finishedAt:
                        format: date-time
                        type: string
                      message:
                        maxLength: 1024
                        type: string
                progress:
                  description: How far a Job is, written by the Job.
                  type: object
                  properties:
                    step:
                      description: What it does now.
                      maxLength: 64
                      type: string
                    percent:
                      description: By the estimated size; absent while no estimate exists.
                      maximum: 100
                      minimum: 0
                      type: integer
                    bytesDone:
                      format: int64
                      type: integer
                    bytesTotal:
                      format: int64
                      type: integer
                    bytesPerSecond:
                      description: Of the last ten seconds; absent while nothing moves.
                      format: int64
                      type: integer
                    estimatedCompletion:
                      description: When this step ends if it goes on at that rate; absent while no estimate exists.
                      format: date-time
                      type: string
                    updatedAt:
                      format: date-time
                      type: string
                    message:
                      maxLength: 1024
                      type: string
                verification:
                  description: How the restored data compares with the backup's manifest.
                  type: object
                  properties:
                    tables:
                      description: Tables whose row count and hash are the manifest's.
                      type: integer
                    rows:
                      format: int64
                      type: integer
                    differing:
                      description: Tables that are not as the manifest says; the restore has failed when there is one.
                      maxItems: 100
                      type: array
                      x-kubernetes-list-type: atomic
                      items:
                        type: string
                    amcheck:
                      description: '`ok`, or what pg_amcheck found.'
                      maxLength: 1024
                      type: string
                recovered:
                  description: For a physical backup.
                  type: object
                  properties:
                    lsn:
                      description: Replayed up to here.
                      type: string
                    timeline:
                      description: That the copy began there.
                      type: integer
                    lastCommit:
                      description: When the last transaction in the copy was committed; absent if none was replayed.
                      format: date-time
                      type: string
                    archivedUntil:
                      description: When the store received the newest WAL that leads on from the backup.
                      format: date-time
                      type: string
                    systemIdentifier:
                      type: string
                    sizeBytes:
                      description: Of the backup's files.
                      format: int64
                      type: integer
                    walBytes:
                      description: Replayed.
                      format: int64
                      type: integer
                    reusedBytes:
                      description: 'In place: taken from the data that was there, instead of fetched from the store.'
                      format: int64
                      type: integer
                rtoSeconds:
                  description: From the making of this Restore until the restored data took writes.
                  format: int64
                  type: integer
                rpoSeconds:
                  description: 'How much older than what was asked for the data can be: 0 for a moment, which was reached
                    exactly; for `latest` the time from the last commit in the copy to the making of this Restore; without
                    a target and for `immediate` that from `checked.takenAt`.'
                  format: int64
                  type: integer
                job:
                  type: string
                attempt:
                  type: integer
                error:
                  description: Why the latest attempt failed.
                  type: object
                  properties:
                    reason:
                      description: One CamelCase word for programs.
                      maxLength: 128
                      type: string
                    message:
                      description: 'One sentence for people: what, why, what to do.'
                      maxLength: 4096
                      type: string
              default:
                observedGeneration: -1
      subresources:
        status: {}
