# Generated from operator/matriarch/api/restore.py by `make generate`. Change it there.
{{- if .Values.crds.enabled }}
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: restores.matriarch.dev
  labels:
    {{- include "matriarch.labels" . | nindent 4 }}
  {{- if .Values.crds.keep }}
  annotations:
    helm.sh/resource-policy: keep
  {{- end }}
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
              description: What to restore and where.
              required:
                - source
                - target
              type: object
              x-kubernetes-validations:
                - message: 'the spec cannot change, because this resource runs only once: create a new one instead'
                  rule: self == oldSelf
                - fieldPath: .maxRate
                  message: 'maxRate is in bytes per second and must be at least 1Mi, such as 20Mi: at a lower rate, one GiB
                    takes over 15 minutes'
                  rule: '!has(self.maxRate) || !self.maxRate.matches(r''^(\d+(\.\d+)?|\.\d+)([eE][-+]?\d{1,2}|m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$'')
                    || quantity(self.maxRate).compareTo(quantity(''1Mi'')) >= 0'
                - fieldPath: .inPlace.confirm
                  message: inPlace.confirm must be <cluster>/<database> to replace one database
                  rule: '!has(self.inPlace) || !has(self.database) || self.inPlace.confirm == self.target.cluster + ''/''
                    + self.database'
                - message: set at most one of inPlace, tables and undo
                  rule: '[has(self.inPlace), has(self.tables), has(self.undo)].filter(x, x).size() <= 1'
                - fieldPath: .target
                  message: 'tables and undo work in an existing cluster: set only target.cluster'
                  rule: '!(has(self.tables) || has(self.undo)) || !(has(self.target.overrides) || has(self.target.holdScheduledJobs)
                    || has(self.target.postgresTablesInto))'
                - fieldPath: .undo
                  message: 'undo finds its time and database from the transaction: remove recoveryTarget and database'
                  rule: '!has(self.undo) || !(has(self.recoveryTarget) || has(self.database))'
                - fieldPath: .undo.confirm
                  message: undo.confirm must equal target.cluster, and needs undo.transaction or undo.all
                  rule: '!has(self.undo) || !has(self.undo.confirm) || ((has(self.undo.transaction) || (has(self.undo.all)
                    && self.undo.all)) && self.undo.confirm == self.target.cluster)'
                - fieldPath: .inPlace.confirm
                  message: 'inPlace.confirm must equal target.cluster: this replaces the data of that cluster'
                  messageExpression: '''inPlace.confirm must be '' + self.target.cluster + '', the cluster whose data is replaced'''
                  rule: '!has(self.inPlace) || has(self.database) || self.inPlace.confirm == self.target.cluster'
                - fieldPath: .target.holdScheduledJobs
                  message: 'holdScheduledJobs is for a new cluster: with inPlace, set the DatabaseCluster''s parameters'
                  rule: '!has(self.inPlace) || !has(self.target.holdScheduledJobs) || !self.target.holdScheduledJobs'
                - fieldPath: .target
                  message: 'overrides are for a new cluster: with inPlace, edit the DatabaseCluster instead'
                  rule: '!has(self.inPlace) || !has(self.target.overrides)'
                - fieldPath: .source.store.method
                  message: 'point-in-time recovery needs a physical backup: set source.store.method to physical, or remove
                    recoveryTarget'
                  rule: '!has(self.recoveryTarget) || !has(self.source.store) || !has(self.source.store.method) || self.source.store.method
                    != ''logical'''
                - fieldPath: .source.store.method
                  message: 'method litestream restores a point in time: set recoveryTarget.time, or recoveryTarget.to: latest'
                  rule: has(self.recoveryTarget) || !has(self.source.store) || !has(self.source.store.method) || self.source.store.method
                    != 'litestream'
                - fieldPath: .source.store.method
                  message: 'method pages restores a point in time: set recoveryTarget.time, or recoveryTarget.to: latest'
                  rule: has(self.recoveryTarget) || !has(self.source.store) || !has(self.source.store.method) || self.source.store.method
                    != 'pages'
              properties:
                source:
                  description: What to restore. Set exactly one of `backup`, `schedule` and `store`.
                  type: object
                  x-kubernetes-validations:
                    - message: set exactly one of backup (a Backup in this namespace), schedule (the newest good Backup of
                        a BackupSchedule) and store (a backup in a store)
                      rule: '[has(self.backup), has(self.schedule), has(self.store)].filter(x, x).size() == 1'
                  properties:
                    backup:
                      description: A Backup in the same namespace.
                      required:
                        - name
                      type: object
                      properties:
                        name:
                          description: Name of a completed Backup.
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
                          description: Restores the latest data of its cluster. With a recovery target, uses its newest physical
                            Backup that ended before it. For `xid`, `name` or a target older than every Backup object, the
                            store is searched.
                          maxLength: 253
                          minLength: 1
                          pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
                          type: string
                    store:
                      description: A stored backup without a Backup object, such as one from a lost Kubernetes cluster.
                      type: object
                      x-kubernetes-validations:
                        - message: set exactly one of s3, gcs, azure and local
                          rule: '[has(self.s3), has(self.gcs), has(self.azure), has(self.local)].filter(x, x).size() == 1'
                        - fieldPath: .asOf
                          message: 'asOf requires s3: other kinds of store can be read only in their current state'
                          rule: '!has(self.asOf) || has(self.s3)'
                        - message: 'a restore reads an existing volume: set local.claimName'
                          rule: '!has(self.local) || has(self.local.claimName)'
                      properties:
                        s3:
                          description: An S3-compatible bucket.
                          required:
                            - bucket
                          type: object
                          properties:
                            bucket:
                              description: An existing bucket.
                              maxLength: 63
                              minLength: 3
                              type: string
                              x-kubernetes-validations:
                                - message: 'must be a name in lower case, such as acme-backups, and not a URL: put a path
                                    in prefix'
                                  rule: self.matches(r'^[a-z0-9][-.a-z0-9]*[a-z0-9]$')
                            prefix:
                              description: Key prefix. Each cluster has its own folder under it.
                              maxLength: 256
                              type: string
                              x-kubernetes-validations:
                                - message: must be a folder such as databases/prod, with only letters, digits and the characters
                                    -_.=/
                                  rule: self.matches(r'^[-_.=a-zA-Z0-9/]*$')
                            region:
                              description: Defaults to `us-east-1`.
                              maxLength: 64
                              minLength: 1
                              type: string
                            endpoint:
                              description: Server URL. Defaults to Amazon S3.
                              maxLength: 512
                              type: string
                              x-kubernetes-validations:
                                - message: must be a URL with a scheme and without a bucket or path, such as https://storage.example.com:9000
                                  rule: self.matches(r'^https?://[^/?#\s]+/?$')
                            forcePathStyle:
                              description: Uses path-style addressing. Defaults to true only if `endpoint` is set.
                              type: boolean
                            credentials:
                              description: Defaults to the IAM role of the Pod's ServiceAccount or node.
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
                                  description: Key in the Secret. Defaults to `ACCESS_KEY_ID`, or else `AWS_ACCESS_KEY_ID`.
                                  maxLength: 253
                                  minLength: 1
                                  pattern: ^[-._a-zA-Z0-9]+$
                                  type: string
                                secretAccessKeyKey:
                                  description: Key in the Secret. Defaults to `SECRET_ACCESS_KEY`, or else `AWS_SECRET_ACCESS_KEY`.
                                  maxLength: 253
                                  minLength: 1
                                  pattern: ^[-._a-zA-Z0-9]+$
                                  type: string
                            ca:
                              description: CA certificates that verify the endpoint, replacing the public CAs.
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
                                  description: Key in the Secret. Defaults to `ca.crt`.
                                  maxLength: 253
                                  minLength: 1
                                  pattern: ^[-._a-zA-Z0-9]+$
                                  type: string
                            deleteCredentials:
                              description: Used only by retention and expiry, so `credentials` needs no delete permission.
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
                                  description: Key in the Secret. Defaults to `ACCESS_KEY_ID`, or else `AWS_ACCESS_KEY_ID`.
                                  maxLength: 253
                                  minLength: 1
                                  pattern: ^[-._a-zA-Z0-9]+$
                                  type: string
                                secretAccessKeyKey:
                                  description: Key in the Secret. Defaults to `SECRET_ACCESS_KEY`, or else `AWS_SECRET_ACCESS_KEY`.
                                  maxLength: 253
                                  minLength: 1
                                  pattern: ^[-._a-zA-Z0-9]+$
                                  type: string
                            objectLock:
                              description: Protects objects from deletion and overwriting. The bucket must be created with
                                Object Lock.
                              required:
                                - mode
                                - days
                              type: object
                              properties:
                                mode:
                                  description: '`Compliance` binds even the account owner. `Governance` can be bypassed with
                                    permission.'
                                  enum:
                                    - Governance
                                    - Compliance
                                  type: string
                                days:
                                  description: Days from upload. Should exceed both backup retention and the recovery window.
                                  maximum: 36500
                                  minimum: 1
                                  type: integer
                            serverSideEncryption:
                              description: Sends encryption headers with each new object. Needed only if the bucket's policy
                                requires them.
                              type: object
                              x-kubernetes-validations:
                                - message: kmsKeyId works only with the algorithm aws:kms
                                  rule: '!has(self.kmsKeyId) || !has(self.algorithm) || self.algorithm == ''aws:kms'''
                              properties:
                                algorithm:
                                  description: Defaults to `aws:kms`.
                                  enum:
                                    - aws:kms
                                    - AES256
                                  type: string
                                kmsKeyId:
                                  description: A key's ID, ARN or alias. Defaults to the AWS managed key.
                                  maxLength: 2048
                                  minLength: 1
                                  pattern: ^[-_:/a-zA-Z0-9]+$
                                  type: string
                        gcs:
                          description: A Google Cloud Storage bucket.
                          required:
                            - bucket
                          type: object
                          x-kubernetes-validations:
                            - fieldPath: .bucket
                              message: 'Google does not allow bucket names that begin with goog or contain google: name an
                                existing bucket'
                              rule: '!self.bucket.startsWith(''goog'') && !self.bucket.contains(''google'')'
                            - message: 'ca requires endpoint: Google''s own endpoint has a publicly trusted certificate'
                              rule: '!has(self.ca) || has(self.endpoint)'
                          properties:
                            bucket:
                              description: An existing bucket.
                              maxLength: 222
                              minLength: 3
                              type: string
                              x-kubernetes-validations:
                                - message: 'must be a name in lower case, such as acme-backups, and not a URL: put a path
                                    in prefix'
                                  rule: self.matches(r'^[a-z0-9][-_.a-z0-9]*[a-z0-9]$')
                            prefix:
                              description: Key prefix. Each cluster has its own folder under it.
                              maxLength: 256
                              type: string
                              x-kubernetes-validations:
                                - message: must be a folder such as databases/prod, with only letters, digits and the characters
                                    -_.=/
                                  rule: self.matches(r'^[-_.=a-zA-Z0-9/]*$')
                            endpoint:
                              description: Server URL. Defaults to Google's. Credentials are sent only over TLS.
                              maxLength: 512
                              type: string
                              x-kubernetes-validations:
                                - message: must be a URL with a scheme and without a bucket or path, such as https://storage.example.com:9000
                                  rule: self.matches(r'^https?://[^/?#\s]+/?$')
                            credentials:
                              description: Defaults to the Pod's workload identity or the node's identity.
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
                                  description: Secret key that holds the JSON key file. Defaults to `key.json`.
                                  maxLength: 253
                                  minLength: 1
                                  pattern: ^[-._a-zA-Z0-9]+$
                                  type: string
                            ca:
                              description: CA certificates that verify the endpoint, replacing the public CAs.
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
                                  description: Key in the Secret. Defaults to `ca.crt`.
                                  maxLength: 253
                                  minLength: 1
                                  pattern: ^[-._a-zA-Z0-9]+$
                                  type: string
                            projectId:
                              description: Project for the client library. Optional, because bucket names are globally unique.
                              maxLength: 64
                              pattern: ^[a-z]([-a-z0-9.:]*[a-z0-9])?$
                              type: string
                        azure:
                          description: An Azure Blob Storage container.
                          required:
                            - account
                            - container
                          type: object
                          properties:
                            account:
                              description: The storage account.
                              maxLength: 24
                              minLength: 3
                              type: string
                              x-kubernetes-validations:
                                - message: must be the account's name in lower-case letters and digits, such as acmebackups
                                  rule: self.matches(r'^[a-z0-9]+$')
                            container:
                              description: An existing container.
                              maxLength: 63
                              minLength: 3
                              type: string
                              x-kubernetes-validations:
                                - message: 'must be a name in lower case, such as acme-backups, and not a URL: put a path
                                    in prefix'
                                  rule: self.matches(r'^[a-z0-9](-?[a-z0-9])+$')
                            prefix:
                              description: Name prefix. Each cluster has its own folder under it.
                              maxLength: 256
                              type: string
                              x-kubernetes-validations:
                                - message: must be a folder such as databases/prod, with only letters, digits and the characters
                                    -_.=/
                                  rule: self.matches(r'^[-_.=a-zA-Z0-9/]*$')
                            endpoint:
                              description: The account's URL. Defaults to `https://<account>.blob.core.windows.net`.
                              maxLength: 512
                              type: string
                              x-kubernetes-validations:
                                - message: must be the account's URL without a query, such as https://acmebackups.blob.core.windows.net
                                  rule: self.matches(r'^https?://[-.:\[\]a-zA-Z0-9]+(/[a-z0-9]+)?/?$')
                            credentials:
                              description: Defaults to the Pod's AKS workload identity.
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
                                  description: Key in the Secret. Defaults to `credential`.
                                  maxLength: 253
                                  minLength: 1
                                  pattern: ^[-._a-zA-Z0-9]+$
                                  type: string
                            ca:
                              description: CA certificates that verify the endpoint, replacing the public CAs.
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
                                  description: Key in the Secret. Defaults to `ca.crt`.
                                  maxLength: 253
                                  minLength: 1
                                  pattern: ^[-._a-zA-Z0-9]+$
                                  type: string
                        local:
                          description: An existing PVC, or one that the operator creates and retains.
                          type: object
                          x-kubernetes-validations:
                            - message: set exactly one of claimName (use an existing claim) and size (create a claim)
                              rule: has(self.claimName) != has(self.size)
                            - message: 'storageClassName requires size: an existing claim already has a storage class'
                              rule: '!has(self.storageClassName) || has(self.size)'
                          properties:
                            claimName:
                              description: An existing PersistentVolumeClaim in the same namespace.
                              maxLength: 253
                              minLength: 1
                              pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
                              type: string
                            size:
                              description: Size of the PVC to create.
                              maxLength: 32
                              minLength: 1
                              type: string
                              x-kubernetes-validations:
                                - message: must be a size such as 10Gi or 500Mi, without a space or a final B
                                  rule: self.matches(r'^(\d+(\.\d+)?|\.\d+)([eE][-+]?\d{1,2}|m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$')
                            storageClassName:
                              description: StorageClass of the new PVC. Defaults to the default class.
                              maxLength: 253
                              minLength: 1
                              pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
                              type: string
                        cluster:
                          description: The source cluster's folder under the prefix. Required if the store holds several clusters.
                          maxLength: 256
                          minLength: 1
                          pattern: ^[-_.a-zA-Z0-9/]+$
                          type: string
                        parent:
                          description: 'Restores a whole multi-primary or sharded cluster: its former `namespace/name`, or
                            its name in this namespace. `recoveryTarget` then defaults to `latest`, and `cluster` is needed
                            only if several clusters had that name.'
                          maxLength: 104
                          pattern: ^([-a-z0-9]+/)?[-a-z0-9]+$
                          type: string
                        backupId:
                          description: Backup ID or file name (extensions optional). Defaults to the latest data, or to the
                            newest good backup that ended before the recovery target. If that is unknown, as for `name`, the
                            oldest with continuous WAL is used; an ID is then faster.
                          maxLength: 200
                          minLength: 1
                          pattern: ^[-_.:%a-zA-Z0-9]+$
                          type: string
                        method:
                          description: Defaults to `physical` with `recoveryTarget`, to `logical` with `backupId`, and otherwise
                            to the one with the latest data. `pages` and `litestream` read the shipped changes of a SQLite
                            cluster, and need `recoveryTarget`.
                          enum:
                            - logical
                            - physical
                            - pages
                            - litestream
                          type: string
                        keySecret:
                          description: The backup's encryption key. Required unless it is unencrypted.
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
                              description: Secret key that holds 32 random bytes in base64, or `passphrase:TEXT`. Defaults
                                to `key`.
                              maxLength: 253
                              minLength: 1
                              pattern: ^[-._a-zA-Z0-9]+$
                              type: string
                        asOf:
                          description: Reads a versioned bucket as of this time (with zone), to recover deleted or overwritten
                            backups.
                          maxLength: 40
                          pattern: ^\d{4}-\d{2}-\d{2}[T ]\d{2}:\d{2}:\d{2}(\.\d{1,9})?(Z|[+-]\d{2}(:?\d{2})?)$
                          type: string
                target:
                  description: The cluster to restore into, in the same namespace.
                  required:
                    - cluster
                  type: object
                  x-kubernetes-validations:
                    - fieldPath: .cluster
                      message: 'a cluster''s name cannot end in -backup, because it may clash with another cluster''s objects:
                        choose another name'
                      rule: '!self.cluster.endsWith(''-backup'')'
                    - fieldPath: .cluster
                      message: 'a cluster''s name cannot end in -pooler, because it may clash with another cluster''s objects:
                        choose another name'
                      rule: '!self.cluster.endsWith(''-pooler'')'
                  properties:
                    cluster:
                      description: A new name creates a DatabaseCluster. An existing one requires `inPlace`, `tables` or `undo`.
                      maxLength: 40
                      minLength: 1
                      pattern: ^[a-z]([-a-z0-9]*[a-z0-9])?$
                      type: string
                    overrides:
                      description: For a new cluster only.
                      type: object
                      x-kubernetes-validations:
                        - fieldPath: .parameters
                          message: 'parameter data_checksums is managed by Matriarch: it stays on, because an acknowledged
                            write must be on disk. Remove it from parameters'
                          rule: '!has(dyn(self).parameters) || !has(dyn(self).parameters.data_checksums)'
                        - fieldPath: .parameters
                          message: 'parameter primary_conninfo is managed by Matriarch: replication and failover depend on
                            it; use spec.replication. Remove it from parameters'
                          rule: '!has(dyn(self).parameters) || !has(dyn(self).parameters.primary_conninfo)'
                        - fieldPath: .parameters
                          message: 'parameter primary_slot_name is managed by Matriarch: replication and failover depend on
                            it; use spec.replication. Remove it from parameters'
                          rule: '!has(dyn(self).parameters) || !has(dyn(self).parameters.primary_slot_name)'
                        - fieldPath: .parameters
                          message: 'parameter synchronized_standby_slots is managed by Matriarch: replication and failover
                            depend on it; use spec.replication. Remove it from parameters'
                          rule: '!has(dyn(self).parameters) || !has(dyn(self).parameters.synchronized_standby_slots)'
                        - fieldPath: .parameters
                          message: 'parameter synchronous_standby_names is managed by Matriarch: replication and failover
                            depend on it; use spec.replication. Remove it from parameters'
                          rule: '!has(dyn(self).parameters) || !has(dyn(self).parameters.synchronous_standby_names)'
                        - fieldPath: .parameters
                          message: 'parameter archive_command is managed by Matriarch: WAL archiving depends on it; use spec.backup.walArchive.
                            Remove it from parameters'
                          rule: '!has(dyn(self).parameters) || !has(dyn(self).parameters.archive_command)'
                        - fieldPath: .parameters
                          message: 'parameter cluster_name is managed by Matriarch: clients and instances rely on it to connect.
                            Remove it from parameters'
                          rule: '!has(dyn(self).parameters) || !has(dyn(self).parameters.cluster_name)'
                        - fieldPath: .parameters
                          message: 'parameter unix_socket_directories is managed by Matriarch: clients and instances rely
                            on it to connect. Remove it from parameters'
                          rule: '!has(dyn(self).parameters) || !has(dyn(self).parameters.unix_socket_directories)'
                        - fieldPath: .parameters
                          message: 'parameter krb_server_keyfile is managed by Matriarch: the operator configures TLS and
                            authentication. Remove it from parameters'
                          rule: '!has(dyn(self).parameters) || !has(dyn(self).parameters.krb_server_keyfile)'
                        - fieldPath: .parameters
                          message: 'parameter ssl_ca_file is managed by Matriarch: the operator configures TLS and authentication.
                            Remove it from parameters'
                          rule: '!has(dyn(self).parameters) || !has(dyn(self).parameters.ssl_ca_file)'
                        - fieldPath: .parameters
                          message: 'parameter ssl_cert_file is managed by Matriarch: the operator configures TLS and authentication.
                            Remove it from parameters'
                          rule: '!has(dyn(self).parameters) || !has(dyn(self).parameters.ssl_cert_file)'
                        - fieldPath: .parameters
                          message: 'parameter ssl_key_file is managed by Matriarch: the operator configures TLS and authentication.
                            Remove it from parameters'
                          rule: '!has(dyn(self).parameters) || !has(dyn(self).parameters.ssl_key_file)'
                        - fieldPath: .parameters
                          message: 'parameter config_file is managed by Matriarch: file locations in the container are fixed.
                            Remove it from parameters'
                          rule: '!has(dyn(self).parameters) || !has(dyn(self).parameters.config_file)'
                        - fieldPath: .parameters
                          message: 'parameter data_directory is managed by Matriarch: file locations in the container are
                            fixed. Remove it from parameters'
                          rule: '!has(dyn(self).parameters) || !has(dyn(self).parameters.data_directory)'
                        - fieldPath: .parameters
                          message: 'parameter external_pid_file is managed by Matriarch: file locations in the container are
                            fixed. Remove it from parameters'
                          rule: '!has(dyn(self).parameters) || !has(dyn(self).parameters.external_pid_file)'
                        - fieldPath: .parameters
                          message: 'parameter hba_file is managed by Matriarch: file locations in the container are fixed.
                            Remove it from parameters'
                          rule: '!has(dyn(self).parameters) || !has(dyn(self).parameters.hba_file)'
                        - fieldPath: .parameters
                          message: 'parameter ident_file is managed by Matriarch: file locations in the container are fixed.
                            Remove it from parameters'
                          rule: '!has(dyn(self).parameters) || !has(dyn(self).parameters.ident_file)'
                        - fieldPath: .parameters
                          message: 'parameter stats_temp_directory is managed by Matriarch: file locations in the container
                            are fixed. Remove it from parameters'
                          rule: '!has(dyn(self).parameters) || !has(dyn(self).parameters.stats_temp_directory)'
                      properties:
                        instances:
                          description: Defaults to the source cluster's count.
                          maximum: 9
                          minimum: 1
                          type: integer
                        replication:
                          description: Converts an ordinary cluster's backup. `matriarch topology plan` prints these settings.
                          required:
                            - mode
                          type: object
                          properties:
                            mode:
                              description: The mode of the new cluster.
                              enum:
                                - multi-primary
                                - sharded
                              type: string
                            multiPrimary:
                              description: Settings of mode `multi-primary`.
                              type: object
                              properties:
                                writers:
                                  description: Defaults to 2. Each writer is a cluster `<name>-wN` with `instances` instances.
                                  maximum: 3
                                  minimum: 2
                                  type: integer
                                homeWriter:
                                  description: The only writer that may change tables with a second unique key, unless `tables`
                                    has a setting for them. The Service `<name>-home` leads to it. A change moves the home
                                    without a conflict.
                                  maxLength: 2
                                  pattern: ^w[1-3]$
                                  type: string
                                conflictResolution:
                                  description: The newest version of a row replaces the whole row. This is the default.
                                  enum:
                                    - last-write-wins
                                  type: string
                                tables:
                                  description: Settings of single tables. All tables are replicated.
                                  maxItems: 500
                                  type: array
                                  x-kubernetes-list-type: atomic
                                  items:
                                    description: How a table with a second unique key avoids conflicts. Other tables need
                                      no entry.
                                    required:
                                      - name
                                    type: object
                                    properties:
                                      name:
                                        description: The table, as PostgreSQL spells it.
                                        maxLength: 63
                                        minLength: 1
                                        type: string
                                      schemaName:
                                        description: Defaults to `public`.
                                        maxLength: 63
                                        minLength: 1
                                        type: string
                                      homeWriter:
                                        description: The only writer that may change the table, such as `w1`.
                                        maxLength: 2
                                        pattern: ^w[1-3]$
                                        type: string
                                      uniqueKeys:
                                        description: '`random`: two writers never choose the same value, as with tokens and
                                          UUIDs.'
                                        enum:
                                          - random
                                        type: string
                                compareSchedule:
                                  description: When the writers' rows are compared, as a cron expression in UTC, or `never`.
                                    Defaults to `0 3 * * *`.
                                  maxLength: 100
                                  type: string
                            sharded:
                              description: Settings of mode `sharded`.
                              type: object
                              properties:
                                engine:
                                  description: Defaults to `citus`, which needs an image that has it. Fixed once chosen.
                                  enum:
                                    - citus
                                    - fdw
                                  type: string
                                shards:
                                  description: Defaults to 2. Each shard is a cluster `<name>-sN`. A change moves data online.
                                  maximum: 32
                                  minimum: 1
                                  type: integer
                                buckets:
                                  description: The number of parts into which each table is split, and the most shards. Defaults
                                    to 12. Immutable.
                                  maximum: 128
                                  minimum: 1
                                  type: integer
                                tables:
                                  description: The sharded tables.
                                  maxItems: 200
                                  type: array
                                  x-kubernetes-list-type: atomic
                                  items:
                                    description: A table whose rows are spread over the shards.
                                    required:
                                      - name
                                      - key
                                    type: object
                                    properties:
                                      name:
                                        description: The table, as PostgreSQL spells it.
                                        maxLength: 63
                                        minLength: 1
                                        type: string
                                      schemaName:
                                        description: Defaults to `public`.
                                        maxLength: 63
                                        minLength: 1
                                        type: string
                                      key:
                                        description: The column whose hash selects the shard. Rows with equal keys share a
                                          shard, across tables.
                                        maxLength: 63
                                        minLength: 1
                                        type: string
                                      unenforced:
                                        description: Accepts that unique keys without `key`, and foreign keys to other shards,
                                          are not enforced across shards. This includes future keys, so prefer `unenforcedKeys`
                                          on Citus.
                                        type: boolean
                                      unenforcedKeys:
                                        description: 'Engine `citus`: the only keys that need not be enforced across shards,
                                          by the name of their constraint or index. A foreign key from an unsharded table
                                          to this one is `TABLE.NAME`. A Migration that would lose another key stops.'
                                        maxItems: 200
                                        type: array
                                        x-kubernetes-list-type: atomic
                                        items:
                                          maxLength: 191
                                          minLength: 1
                                          type: string
                                unlistedTables:
                                  description: 'Engine `citus`: `coordinator` keeps all other tables there, except those that
                                    sharded tables refer to. `reference`, the default, copies them to every shard, where each
                                    takes one writer at a time. Immutable.'
                                  enum:
                                    - reference
                                    - coordinator
                                  type: string
                                referenceTables:
                                  description: 'Engine `citus`: further tables to copy to every shard, for fast joins. Each
                                    is `TABLE` or `SCHEMA.TABLE`.'
                                  maxItems: 200
                                  type: array
                                  x-kubernetes-list-type: atomic
                                  items:
                                    maxLength: 127
                                    pattern: ^[^.]+(\..+)?$
                                    type: string
                                serializable:
                                  description: 'Engine `fdw`: clients use SERIALIZABLE, so that a lock protects the check
                                    after it. Defaults to true for clusters created by 0.4.0 or later.'
                                  type: boolean
                        storage:
                          description: The volumes of the new cluster.
                          type: object
                          x-kubernetes-validations:
                            - fieldPath: .size
                              message: 'size must be 256Mi or more, because an empty PostgreSQL instance needs that much:
                                include a unit, as in 10Gi'
                              rule: '!has(self.size) || !self.size.matches(r''^(\d+(\.\d+)?|\.\d+)([eE][-+]?\d{1,2}|m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$'')
                                || quantity(self.size).compareTo(quantity(''256Mi'')) >= 0'
                          properties:
                            size:
                              description: Must fit the restored data.
                              maxLength: 32
                              minLength: 1
                              type: string
                              x-kubernetes-validations:
                                - message: must be a size such as 10Gi or 500Mi, without a space or a final B
                                  rule: self.matches(r'^(\d+(\.\d+)?|\.\d+)([eE][-+]?\d{1,2}|m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$')
                            storageClassName:
                              description: Defaults to the default StorageClass.
                              maxLength: 253
                              minLength: 1
                              pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
                              type: string
                        resources:
                          description: Compute resources of each instance.
                          type: object
                          x-kubernetes-validations:
                            - message: 'a request is above its limit: lower the request or raise the limit'
                              rule: '!has(self.requests) || !has(self.limits) || [''cpu'', ''memory'', ''ephemeral-storage''].all(n,
                                !(n in self.requests) || !(n in self.limits) || !isQuantity(string(self.requests[n])) || !isQuantity(string(self.limits[n]))
                                || quantity(string(self.requests[n])).compareTo(quantity(string(self.limits[n]))) <= 0)'
                            - message: 'limits.memory is below 128Mi, too little for an instance to start; the suffix m means
                                thousandths of a byte: use a value such as 512Mi'
                              rule: '!has(self.limits) || !(''memory'' in self.limits) || !isQuantity(string(self.limits[''memory'']))
                                || quantity(string(self.limits[''memory''])).compareTo(quantity(''128Mi'')) >= 0'
                          properties:
                            requests:
                              description: 'Resource requests, such as `cpu: 2` and `memory: 4Gi`.'
                              maxProperties: 16
                              type: object
                              additionalProperties:
                                allOf:
                                  - anyOf:
                                      - enum:
                                          - a quantity such as 500m, 2 or 4Gi; quote a fraction, as in '0.5'
                                      - minimum: 0
                                        multipleOf: 1
                                        pattern: ^(\d+(\.\d+)?|\.\d+)([eE][-+]?\d{1,2}|m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$
                                maxLength: 32
                                x-kubernetes-int-or-string: true
                            limits:
                              description: 'Resource limits, such as `cpu: 2` and `memory: 4Gi`.'
                              maxProperties: 16
                              type: object
                              additionalProperties:
                                allOf:
                                  - anyOf:
                                      - enum:
                                          - a quantity such as 500m, 2 or 4Gi; quote a fraction, as in '0.5'
                                      - minimum: 0
                                        multipleOf: 1
                                        pattern: ^(\d+(\.\d+)?|\.\d+)([eE][-+]?\d{1,2}|m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$
                                maxLength: 32
                                x-kubernetes-int-or-string: true
                        scheduling:
                          description: Where the cluster's Pods run, including Jobs.
                          type: object
                          properties:
                            nodeSelector:
                              description: Labels that a node must have.
                              maxProperties: 16
                              type: object
                              additionalProperties:
                                maxLength: 63
                                type: string
                            nodeAffinity:
                              description: Node affinity, as in a Pod, but without `matchFields`.
                              type: object
                              properties:
                                requiredDuringSchedulingIgnoredDuringExecution:
                                  description: Nodes that Pods must run on.
                                  required:
                                    - nodeSelectorTerms
                                  type: object
                                  properties:
                                    nodeSelectorTerms:
                                      description: A node must match one.
                                      maxItems: 16
                                      minItems: 1
                                      type: array
                                      x-kubernetes-list-type: atomic
                                      items:
                                        description: A set of nodes.
                                        required:
                                          - matchExpressions
                                        type: object
                                        properties:
                                          matchExpressions:
                                            description: A node must match all.
                                            maxItems: 16
                                            minItems: 1
                                            type: array
                                            x-kubernetes-list-type: atomic
                                            items:
                                              description: A condition on a node label.
                                              required:
                                                - key
                                                - operator
                                              type: object
                                              x-kubernetes-validations:
                                                - message: 'values do not fit the operator: give In and NotIn at least one,
                                                    Gt and Lt one integer, and the others none'
                                                  rule: '!has(self.values) || self.values.size() == 0 ? self.operator in [''Exists'',
                                                    ''DoesNotExist''] : self.operator in [''In'', ''NotIn''] || self.operator
                                                    in [''Gt'', ''Lt''] && self.values.size() == 1 && self.values[0].matches(''^[0-9]+$'')'
                                              properties:
                                                key:
                                                  description: The label.
                                                  maxLength: 316
                                                  pattern: ^([-a-z0-9.]+/)?[A-Za-z0-9]([-A-Za-z0-9_.]{0,61}[A-Za-z0-9])?$
                                                  type: string
                                                operator:
                                                  description: The comparison.
                                                  enum:
                                                    - In
                                                    - NotIn
                                                    - Exists
                                                    - DoesNotExist
                                                    - Gt
                                                    - Lt
                                                  type: string
                                                values:
                                                  description: The values to compare with.
                                                  maxItems: 64
                                                  type: array
                                                  x-kubernetes-list-type: atomic
                                                  items:
                                                    maxLength: 63
                                                    pattern: ^([A-Za-z0-9]([-A-Za-z0-9_.]{0,61}[A-Za-z0-9])?)?$
                                                    type: string
                                preferredDuringSchedulingIgnoredDuringExecution:
                                  description: Nodes that Pods prefer.
                                  maxItems: 16
                                  type: array
                                  x-kubernetes-list-type: atomic
                                  items:
                                    description: Nodes that Pods prefer.
                                    required:
                                      - weight
                                      - preference
                                    type: object
                                    properties:
                                      weight:
                                        description: Added to a matching node's score.
                                        maximum: 100
                                        minimum: 1
                                        type: integer
                                      preference:
                                        description: A set of nodes.
                                        required:
                                          - matchExpressions
                                        type: object
                                        properties:
                                          matchExpressions:
                                            description: A node must match all.
                                            maxItems: 16
                                            minItems: 1
                                            type: array
                                            x-kubernetes-list-type: atomic
                                            items:
                                              description: A condition on a node label.
                                              required:
                                                - key
                                                - operator
                                              type: object
                                              x-kubernetes-validations:
                                                - message: 'values do not fit the operator: give In and NotIn at least one,
                                                    Gt and Lt one integer, and the others none'
                                                  rule: '!has(self.values) || self.values.size() == 0 ? self.operator in [''Exists'',
                                                    ''DoesNotExist''] : self.operator in [''In'', ''NotIn''] || self.operator
                                                    in [''Gt'', ''Lt''] && self.values.size() == 1 && self.values[0].matches(''^[0-9]+$'')'
                                              properties:
                                                key:
                                                  description: The label.
                                                  maxLength: 316
                                                  pattern: ^([-a-z0-9.]+/)?[A-Za-z0-9]([-A-Za-z0-9_.]{0,61}[A-Za-z0-9])?$
                                                  type: string
                                                operator:
                                                  description: The comparison.
                                                  enum:
                                                    - In
                                                    - NotIn
                                                    - Exists
                                                    - DoesNotExist
                                                    - Gt
                                                    - Lt
                                                  type: string
                                                values:
                                                  description: The values to compare with.
                                                  maxItems: 64
                                                  type: array
                                                  x-kubernetes-list-type: atomic
                                                  items:
                                                    maxLength: 63
                                                    pattern: ^([A-Za-z0-9]([-A-Za-z0-9_.]{0,61}[A-Za-z0-9])?)?$
                                                    type: string
                            podAffinity:
                              description: Pods to run near, as in a Pod.
                              type: object
                              properties:
                                requiredDuringSchedulingIgnoredDuringExecution:
                                  description: All must hold.
                                  maxItems: 16
                                  minItems: 1
                                  type: array
                                  x-kubernetes-list-type: atomic
                                  items:
                                    description: A set of Pods.
                                    required:
                                      - labelSelector
                                      - topologyKey
                                    type: object
                                    properties:
                                      labelSelector:
                                        description: A label selector.
                                        type: object
                                        properties:
                                          matchLabels:
                                            description: All must match.
                                            maxProperties: 32
                                            type: object
                                            additionalProperties:
                                              maxLength: 63
                                              pattern: ^([A-Za-z0-9]([-A-Za-z0-9_.]{0,61}[A-Za-z0-9])?)?$
                                              type: string
                                          matchExpressions:
                                            description: All must match.
                                            maxItems: 16
                                            minItems: 1
                                            type: array
                                            x-kubernetes-list-type: atomic
                                            items:
                                              description: A condition on a label.
                                              required:
                                                - key
                                                - operator
                                              type: object
                                              x-kubernetes-validations:
                                                - message: 'values do not fit the operator: give In and NotIn at least one,
                                                    and the others none'
                                                  rule: (has(self.values) && self.values.size() > 0) == (self.operator in
                                                    ['In', 'NotIn'])
                                              properties:
                                                key:
                                                  description: The label.
                                                  maxLength: 316
                                                  pattern: ^([-a-z0-9.]+/)?[A-Za-z0-9]([-A-Za-z0-9_.]{0,61}[A-Za-z0-9])?$
                                                  type: string
                                                operator:
                                                  description: The comparison.
                                                  enum:
                                                    - In
                                                    - NotIn
                                                    - Exists
                                                    - DoesNotExist
                                                  type: string
                                                values:
                                                  description: For `In` and `NotIn`.
                                                  maxItems: 64
                                                  type: array
                                                  x-kubernetes-list-type: atomic
                                                  items:
                                                    maxLength: 63
                                                    pattern: ^([A-Za-z0-9]([-A-Za-z0-9_.]{0,61}[A-Za-z0-9])?)?$
                                                    type: string
                                      topologyKey:
                                        description: A node label.
                                        maxLength: 316
                                        pattern: ^([-a-z0-9.]+/)?[A-Za-z0-9]([-A-Za-z0-9_.]{0,61}[A-Za-z0-9])?$
                                        type: string
                                      namespaces:
                                        description: Defaults to the cluster's.
                                        maxItems: 16
                                        minItems: 1
                                        type: array
                                        x-kubernetes-list-type: atomic
                                        items:
                                          maxLength: 253
                                          minLength: 1
                                          pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
                                          type: string
                                      namespaceSelector:
                                        description: Namespaces by label. `{}` selects all.
                                        type: object
                                        properties:
                                          matchLabels:
                                            description: All must match.
                                            maxProperties: 32
                                            type: object
                                            additionalProperties:
                                              maxLength: 63
                                              pattern: ^([A-Za-z0-9]([-A-Za-z0-9_.]{0,61}[A-Za-z0-9])?)?$
                                              type: string
                                preferredDuringSchedulingIgnoredDuringExecution:
                                  description: Preferences.
                                  maxItems: 16
                                  minItems: 1
                                  type: array
                                  x-kubernetes-list-type: atomic
                                  items:
                                    description: A weighted term.
                                    required:
                                      - weight
                                      - podAffinityTerm
                                    type: object
                                    properties:
                                      weight:
                                        description: The term's share of a node's score.
                                        maximum: 100
                                        minimum: 1
                                        type: integer
                                      podAffinityTerm:
                                        description: A set of Pods.
                                        required:
                                          - labelSelector
                                          - topologyKey
                                        type: object
                                        properties:
                                          labelSelector:
                                            description: A label selector.
                                            type: object
                                            properties:
                                              matchLabels:
                                                description: All must match.
                                                maxProperties: 32
                                                type: object
                                                additionalProperties:
                                                  maxLength: 63
                                                  pattern: ^([A-Za-z0-9]([-A-Za-z0-9_.]{0,61}[A-Za-z0-9])?)?$
                                                  type: string
                                              matchExpressions:
                                                description: All must match.
                                                maxItems: 16
                                                minItems: 1
                                                type: array
                                                x-kubernetes-list-type: atomic
                                                items:
                                                  description: A condition on a label.
                                                  required:
                                                    - key
                                                    - operator
                                                  type: object
                                                  x-kubernetes-validations:
                                                    - message: 'values do not fit the operator: give In and NotIn at least
                                                        one, and the others none'
                                                      rule: (has(self.values) && self.values.size() > 0) == (self.operator
                                                        in ['In', 'NotIn'])
                                                  properties:
                                                    key:
                                                      description: The label.
                                                      maxLength: 316
                                                      pattern: ^([-a-z0-9.]+/)?[A-Za-z0-9]([-A-Za-z0-9_.]{0,61}[A-Za-z0-9])?$
                                                      type: string
                                                    operator:
                                                      description: The comparison.
                                                      enum:
                                                        - In
                                                        - NotIn
                                                        - Exists
                                                        - DoesNotExist
                                                      type: string
                                                    values:
                                                      description: For `In` and `NotIn`.
                                                      maxItems: 64
                                                      type: array
                                                      x-kubernetes-list-type: atomic
                                                      items:
                                                        maxLength: 63
                                                        pattern: ^([A-Za-z0-9]([-A-Za-z0-9_.]{0,61}[A-Za-z0-9])?)?$
                                                        type: string
                                          topologyKey:
                                            description: A node label.
                                            maxLength: 316
                                            pattern: ^([-a-z0-9.]+/)?[A-Za-z0-9]([-A-Za-z0-9_.]{0,61}[A-Za-z0-9])?$
                                            type: string
                                          namespaces:
                                            description: Defaults to the cluster's.
                                            maxItems: 16
                                            minItems: 1
                                            type: array
                                            x-kubernetes-list-type: atomic
                                            items:
                                              maxLength: 253
                                              minLength: 1
                                              pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
                                              type: string
                                          namespaceSelector:
                                            description: Namespaces by label. `{}` selects all.
                                            type: object
                                            properties:
                                              matchLabels:
                                                description: All must match.
                                                maxProperties: 32
                                                type: object
                                                additionalProperties:
                                                  maxLength: 63
                                                  pattern: ^([A-Za-z0-9]([-A-Za-z0-9_.]{0,61}[A-Za-z0-9])?)?$
                                                  type: string
                            podAntiAffinity:
                              description: Pods to stay away from, in addition to `spread`.
                              type: object
                              properties:
                                requiredDuringSchedulingIgnoredDuringExecution:
                                  description: All must hold.
                                  maxItems: 16
                                  minItems: 1
                                  type: array
                                  x-kubernetes-list-type: atomic
                                  items:
                                    description: A set of Pods.
                                    required:
                                      - labelSelector
                                      - topologyKey
                                    type: object
                                    properties:
                                      labelSelector:
                                        description: A label selector.
                                        type: object
                                        properties:
                                          matchLabels:
                                            description: All must match.
                                            maxProperties: 32
                                            type: object
                                            additionalProperties:
                                              maxLength: 63
                                              pattern: ^([A-Za-z0-9]([-A-Za-z0-9_.]{0,61}[A-Za-z0-9])?)?$
                                              type: string
                                          matchExpressions:
                                            description: All must match.
                                            maxItems: 16
                                            minItems: 1
                                            type: array
                                            x-kubernetes-list-type: atomic
                                            items:
                                              description: A condition on a label.
                                              required:
                                                - key
                                                - operator
                                              type: object
                                              x-kubernetes-validations:
                                                - message: 'values do not fit the operator: give In and NotIn at least one,
                                                    and the others none'
                                                  rule: (has(self.values) && self.values.size() > 0) == (self.operator in
                                                    ['In', 'NotIn'])
                                              properties:
                                                key:
                                                  description: The label.
                                                  maxLength: 316
                                                  pattern: ^([-a-z0-9.]+/)?[A-Za-z0-9]([-A-Za-z0-9_.]{0,61}[A-Za-z0-9])?$
                                                  type: string
                                                operator:
                                                  description: The comparison.
                                                  enum:
                                                    - In
                                                    - NotIn
                                                    - Exists
                                                    - DoesNotExist
                                                  type: string
                                                values:
                                                  description: For `In` and `NotIn`.
                                                  maxItems: 64
                                                  type: array
                                                  x-kubernetes-list-type: atomic
                                                  items:
                                                    maxLength: 63
                                                    pattern: ^([A-Za-z0-9]([-A-Za-z0-9_.]{0,61}[A-Za-z0-9])?)?$
                                                    type: string
                                      topologyKey:
                                        description: A node label.
                                        maxLength: 316
                                        pattern: ^([-a-z0-9.]+/)?[A-Za-z0-9]([-A-Za-z0-9_.]{0,61}[A-Za-z0-9])?$
                                        type: string
                                      namespaces:
                                        description: Defaults to the cluster's.
                                        maxItems: 16
                                        minItems: 1
                                        type: array
                                        x-kubernetes-list-type: atomic
                                        items:
                                          maxLength: 253
                                          minLength: 1
                                          pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
                                          type: string
                                      namespaceSelector:
                                        description: Namespaces by label. `{}` selects all.
                                        type: object
                                        properties:
                                          matchLabels:
                                            description: All must match.
                                            maxProperties: 32
                                            type: object
                                            additionalProperties:
                                              maxLength: 63
                                              pattern: ^([A-Za-z0-9]([-A-Za-z0-9_.]{0,61}[A-Za-z0-9])?)?$
                                              type: string
                                preferredDuringSchedulingIgnoredDuringExecution:
                                  description: Preferences.
                                  maxItems: 16
                                  minItems: 1
                                  type: array
                                  x-kubernetes-list-type: atomic
                                  items:
                                    description: A weighted term.
                                    required:
                                      - weight
                                      - podAffinityTerm
                                    type: object
                                    properties:
                                      weight:
                                        description: The term's share of a node's score.
                                        maximum: 100
                                        minimum: 1
                                        type: integer
                                      podAffinityTerm:
                                        description: A set of Pods.
                                        required:
                                          - labelSelector
                                          - topologyKey
                                        type: object
                                        properties:
                                          labelSelector:
                                            description: A label selector.
                                            type: object
                                            properties:
                                              matchLabels:
                                                description: All must match.
                                                maxProperties: 32
                                                type: object
                                                additionalProperties:
                                                  maxLength: 63
                                                  pattern: ^([A-Za-z0-9]([-A-Za-z0-9_.]{0,61}[A-Za-z0-9])?)?$
                                                  type: string
                                              matchExpressions:
                                                description: All must match.
                                                maxItems: 16
                                                minItems: 1
                                                type: array
                                                x-kubernetes-list-type: atomic
                                                items:
                                                  description: A condition on a label.
                                                  required:
                                                    - key
                                                    - operator
                                                  type: object
                                                  x-kubernetes-validations:
                                                    - message: 'values do not fit the operator: give In and NotIn at least
                                                        one, and the others none'
                                                      rule: (has(self.values) && self.values.size() > 0) == (self.operator
                                                        in ['In', 'NotIn'])
                                                  properties:
                                                    key:
                                                      description: The label.
                                                      maxLength: 316
                                                      pattern: ^([-a-z0-9.]+/)?[A-Za-z0-9]([-A-Za-z0-9_.]{0,61}[A-Za-z0-9])?$
                                                      type: string
                                                    operator:
                                                      description: The comparison.
                                                      enum:
                                                        - In
                                                        - NotIn
                                                        - Exists
                                                        - DoesNotExist
                                                      type: string
                                                    values:
                                                      description: For `In` and `NotIn`.
                                                      maxItems: 64
                                                      type: array
                                                      x-kubernetes-list-type: atomic
                                                      items:
                                                        maxLength: 63
                                                        pattern: ^([A-Za-z0-9]([-A-Za-z0-9_.]{0,61}[A-Za-z0-9])?)?$
                                                        type: string
                                          topologyKey:
                                            description: A node label.
                                            maxLength: 316
                                            pattern: ^([-a-z0-9.]+/)?[A-Za-z0-9]([-A-Za-z0-9_.]{0,61}[A-Za-z0-9])?$
                                            type: string
                                          namespaces:
                                            description: Defaults to the cluster's.
                                            maxItems: 16
                                            minItems: 1
                                            type: array
                                            x-kubernetes-list-type: atomic
                                            items:
                                              maxLength: 253
                                              minLength: 1
                                              pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
                                              type: string
                                          namespaceSelector:
                                            description: Namespaces by label. `{}` selects all.
                                            type: object
                                            properties:
                                              matchLabels:
                                                description: All must match.
                                                maxProperties: 32
                                                type: object
                                                additionalProperties:
                                                  maxLength: 63
                                                  pattern: ^([A-Za-z0-9]([-A-Za-z0-9_.]{0,61}[A-Za-z0-9])?)?$
                                                  type: string
                            tolerations:
                              description: Tolerations of the Pods.
                              maxItems: 16
                              type: array
                              x-kubernetes-list-type: atomic
                              items:
                                description: A toleration, as in a Pod.
                                type: object
                                properties:
                                  key:
                                    description: Taint key. If unset, `Exists` matches all keys.
                                    maxLength: 316
                                    type: string
                                  operator:
                                    description: Defaults to `Equal`.
                                    enum:
                                      - Exists
                                      - Equal
                                    type: string
                                  value:
                                    description: Taint value. Omit with `Exists`.
                                    maxLength: 63
                                    type: string
                                  effect:
                                    description: Defaults to all effects.
                                    enum:
                                      - NoSchedule
                                      - PreferNoSchedule
                                      - NoExecute
                                    type: string
                                  tolerationSeconds:
                                    description: How long to tolerate a `NoExecute` taint. Defaults to forever.
                                    format: int64
                                    type: integer
                            spread:
                              description: By default, instances prefer different nodes.
                              maxItems: 4
                              type: array
                              x-kubernetes-list-map-keys:
                                - topologyKey
                              x-kubernetes-list-type: map
                              items:
                                description: Spreads instances across a topology.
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
                                    description: Defaults to `preferred`. With `required`, an instance without a free domain
                                      stays Pending.
                                    enum:
                                      - required
                                      - preferred
                                    type: string
                            priorityClassName:
                              description: PriorityClass of the Pods.
                              maxLength: 253
                              minLength: 1
                              pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
                              type: string
                        parameters:
                          description: Merged by name over the source cluster's parameters.
                          maxProperties: 200
                          type: object
                          additionalProperties:
                            allOf:
                              - anyOf:
                                  - enum:
                                      - one value; write a list as a string, such as 'auto_explain,pgaudit'
                                  - maxItems: 0
                                    maxProperties: 0
                                    minItems: 1
                                    minProperties: 1
                            maxLength: 4096
                            x-kubernetes-preserve-unknown-fields: true
                        backup:
                          description: Replaces the source cluster's stores.
                          required:
                            - stores
                          type: object
                          x-kubernetes-validations:
                            - fieldPath: .jobMemory
                              message: 'jobMemory must be at least 256Mi, the minimum for every Job: set a larger value, such
                                as 2Gi, or remove it'
                              rule: '!has(self.jobMemory) || !self.jobMemory.matches(r''^(\d+(\.\d+)?|\.\d+)([eE][-+]?\d{1,2}|m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$'')
                                || quantity(self.jobMemory).compareTo(quantity(''256Mi'')) >= 0'
                            - fieldPath: .walArchive.store
                              message: 'walArchive.store must name an s3, gcs or azure store in stores: every instance writes
                                to the archive, and they cannot all mount one volume'
                              rule: '!has(self.walArchive) || (has(self.walArchive.enabled) && !self.walArchive.enabled) ||
                                (has(self.walArchive.store) ? self.stores.exists(s, s.name == self.walArchive.store && !has(s.local))
                                : size(self.stores) > 0 && !has(self.stores[0].local))'
                            - fieldPath: .shipping.store
                              message: 'shipping needs a store: set shipping.store to the name of one in stores'
                              rule: '!has(self.shipping) || self.stores.exists(s, s.name == (has(self.shipping.store) ? self.shipping.store
                                : self.stores[0].name))'
                            - fieldPath: .shipping.store
                              message: 'Litestream deletes old files with the store''s credentials, and supports neither deleteCredentials,
                                objectLock nor a custom https endpoint for gcs: ship to another store'
                              rule: '!has(self.shipping) || !has(self.shipping.unencrypted) || (has(self.shipping.method)
                                && self.shipping.method == ''pages'') || !self.stores.exists(s, s.name == (has(self.shipping.store)
                                ? self.shipping.store : self.stores[0].name) && (has(s.s3) ? has(s.s3.deleteCredentials) ||
                                has(s.s3.objectLock) : has(s.gcs) && has(s.gcs.endpoint) && s.gcs.endpoint.startsWith(''https:'')))'
                            - fieldPath: .shipping.store
                              message: 'Litestream does not support an azure store: set shipping.method to pages, or use another
                                store'
                              rule: '!has(self.shipping) || !has(self.shipping.unencrypted) || (has(self.shipping.method)
                                && self.shipping.method == ''pages'') || !self.stores.exists(s, s.name == (has(self.shipping.store)
                                ? self.shipping.store : self.stores[0].name) && has(s.azure))'
                          properties:
                            stores:
                              description: Backup stores. The first is the default.
                              maxItems: 8
                              type: array
                              x-kubernetes-list-map-keys:
                                - name
                              x-kubernetes-list-type: map
                              items:
                                description: A backup store, optionally with its own key. Set exactly one of `s3`, `gcs`,
                                  `azure` and `local`.
                                required:
                                  - name
                                type: object
                                x-kubernetes-validations:
                                  - message: set exactly one of s3, gcs, azure and local
                                    rule: '[has(self.s3), has(self.gcs), has(self.azure), has(self.local)].filter(x, x).size()
                                      == 1'
                                  - fieldPath: .encryption
                                    message: 'the store''s encryption names no key: set its keySecret, or remove encryption
                                      to use the key of spec.backup.encryption'
                                    rule: '!has(self.encryption) || has(self.encryption.keySecret) || has(self.encryption.disabled)'
                                properties:
                                  name:
                                    description: Name used by Backup and BackupSchedule.
                                    maxLength: 40
                                    minLength: 1
                                    pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                                    type: string
                                  s3:
                                    description: An S3-compatible bucket.
                                    required:
                                      - bucket
                                    type: object
                                    properties:
                                      bucket:
                                        description: An existing bucket.
                                        maxLength: 63
                                        minLength: 3
                                        type: string
                                        x-kubernetes-validations:
                                          - message: 'must be a name in lower case, such as acme-backups, and not a URL: put
                                              a path in prefix'
                                            rule: self.matches(r'^[a-z0-9][-.a-z0-9]*[a-z0-9]$')
                                      prefix:
                                        description: Key prefix. Each cluster has its own folder under it.
                                        maxLength: 256
                                        type: string
                                        x-kubernetes-validations:
                                          - message: must be a folder such as databases/prod, with only letters, digits and
                                              the characters -_.=/
                                            rule: self.matches(r'^[-_.=a-zA-Z0-9/]*$')
                                      region:
                                        description: Defaults to `us-east-1`.
                                        maxLength: 64
                                        minLength: 1
                                        type: string
                                      endpoint:
                                        description: Server URL. Defaults to Amazon S3.
                                        maxLength: 512
                                        type: string
                                        x-kubernetes-validations:
                                          - message: must be a URL with a scheme and without a bucket or path, such as https://storage.example.com:9000
                                            rule: self.matches(r'^https?://[^/?#\s]+/?$')
                                      forcePathStyle:
                                        description: Uses path-style addressing. Defaults to true only if `endpoint` is set.
                                        type: boolean
                                      credentials:
                                        description: Defaults to the IAM role of the Pod's ServiceAccount or node.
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
                                            description: Key in the Secret. Defaults to `ACCESS_KEY_ID`, or else `AWS_ACCESS_KEY_ID`.
                                            maxLength: 253
                                            minLength: 1
                                            pattern: ^[-._a-zA-Z0-9]+$
                                            type: string
                                          secretAccessKeyKey:
                                            description: Key in the Secret. Defaults to `SECRET_ACCESS_KEY`, or else `AWS_SECRET_ACCESS_KEY`.
                                            maxLength: 253
                                            minLength: 1
                                            pattern: ^[-._a-zA-Z0-9]+$
                                            type: string
                                      ca:
                                        description: CA certificates that verify the endpoint, replacing the public CAs.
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
                                            description: Key in the Secret. Defaults to `ca.crt`.
                                            maxLength: 253
                                            minLength: 1
                                            pattern: ^[-._a-zA-Z0-9]+$
                                            type: string
                                      deleteCredentials:
                                        description: Used only by retention and expiry, so `credentials` needs no delete permission.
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
                                            description: Key in the Secret. Defaults to `ACCESS_KEY_ID`, or else `AWS_ACCESS_KEY_ID`.
                                            maxLength: 253
                                            minLength: 1
                                            pattern: ^[-._a-zA-Z0-9]+$
                                            type: string
                                          secretAccessKeyKey:
                                            description: Key in the Secret. Defaults to `SECRET_ACCESS_KEY`, or else `AWS_SECRET_ACCESS_KEY`.
                                            maxLength: 253
                                            minLength: 1
                                            pattern: ^[-._a-zA-Z0-9]+$
                                            type: string
                                      objectLock:
                                        description: Protects objects from deletion and overwriting. The bucket must be created
                                          with Object Lock.
                                        required:
                                          - mode
                                          - days
                                        type: object
                                        properties:
                                          mode:
                                            description: '`Compliance` binds even the account owner. `Governance` can be bypassed
                                              with permission.'
                                            enum:
                                              - Governance
                                              - Compliance
                                            type: string
                                          days:
                                            description: Days from upload. Should exceed both backup retention and the recovery
                                              window.
                                            maximum: 36500
                                            minimum: 1
                                            type: integer
                                      serverSideEncryption:
                                        description: Sends encryption headers with each new object. Needed only if the bucket's
                                          policy requires them.
                                        type: object
                                        x-kubernetes-validations:
                                          - message: kmsKeyId works only with the algorithm aws:kms
                                            rule: '!has(self.kmsKeyId) || !has(self.algorithm) || self.algorithm == ''aws:kms'''
                                        properties:
                                          algorithm:
                                            description: Defaults to `aws:kms`.
                                            enum:
                                              - aws:kms
                                              - AES256
                                            type: string
                                          kmsKeyId:
                                            description: A key's ID, ARN or alias. Defaults to the AWS managed key.
                                            maxLength: 2048
                                            minLength: 1
                                            pattern: ^[-_:/a-zA-Z0-9]+$
                                            type: string
                                  gcs:
                                    description: A Google Cloud Storage bucket.
                                    required:
                                      - bucket
                                    type: object
                                    x-kubernetes-validations:
                                      - fieldPath: .bucket
                                        message: 'Google does not allow bucket names that begin with goog or contain google:
                                          name an existing bucket'
                                        rule: '!self.bucket.startsWith(''goog'') && !self.bucket.contains(''google'')'
                                      - message: 'ca requires endpoint: Google''s own endpoint has a publicly trusted certificate'
                                        rule: '!has(self.ca) || has(self.endpoint)'
                                    properties:
                                      bucket:
                                        description: An existing bucket.
                                        maxLength: 222
                                        minLength: 3
                                        type: string
                                        x-kubernetes-validations:
                                          - message: 'must be a name in lower case, such as acme-backups, and not a URL: put
                                              a path in prefix'
                                            rule: self.matches(r'^[a-z0-9][-_.a-z0-9]*[a-z0-9]$')
                                      prefix:
                                        description: Key prefix. Each cluster has its own folder under it.
                                        maxLength: 256
                                        type: string
                                        x-kubernetes-validations:
                                          - message: must be a folder such as databases/prod, with only letters, digits and
                                              the characters -_.=/
                                            rule: self.matches(r'^[-_.=a-zA-Z0-9/]*$')
                                      endpoint:
                                        description: Server URL. Defaults to Google's. Credentials are sent only over TLS.
                                        maxLength: 512
                                        type: string
                                        x-kubernetes-validations:
                                          - message: must be a URL with a scheme and without a bucket or path, such as https://storage.example.com:9000
                                            rule: self.matches(r'^https?://[^/?#\s]+/?$')
                                      credentials:
                                        description: Defaults to the Pod's workload identity or the node's identity.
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
                                            description: Secret key that holds the JSON key file. Defaults to `key.json`.
                                            maxLength: 253
                                            minLength: 1
                                            pattern: ^[-._a-zA-Z0-9]+$
                                            type: string
                                      ca:
                                        description: CA certificates that verify the endpoint, replacing the public CAs.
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
                                            description: Key in the Secret. Defaults to `ca.crt`.
                                            maxLength: 253
                                            minLength: 1
                                            pattern: ^[-._a-zA-Z0-9]+$
                                            type: string
                                      projectId:
                                        description: Project for the client library. Optional, because bucket names are globally
                                          unique.
                                        maxLength: 64
                                        pattern: ^[a-z]([-a-z0-9.:]*[a-z0-9])?$
                                        type: string
                                  azure:
                                    description: An Azure Blob Storage container.
                                    required:
                                      - account
                                      - container
                                    type: object
                                    properties:
                                      account:
                                        description: The storage account.
                                        maxLength: 24
                                        minLength: 3
                                        type: string
                                        x-kubernetes-validations:
                                          - message: must be the account's name in lower-case letters and digits, such as
                                              acmebackups
                                            rule: self.matches(r'^[a-z0-9]+$')
                                      container:
                                        description: An existing container.
                                        maxLength: 63
                                        minLength: 3
                                        type: string
                                        x-kubernetes-validations:
                                          - message: 'must be a name in lower case, such as acme-backups, and not a URL: put
                                              a path in prefix'
                                            rule: self.matches(r'^[a-z0-9](-?[a-z0-9])+$')
                                      prefix:
                                        description: Name prefix. Each cluster has its own folder under it.
                                        maxLength: 256
                                        type: string
                                        x-kubernetes-validations:
                                          - message: must be a folder such as databases/prod, with only letters, digits and
                                              the characters -_.=/
                                            rule: self.matches(r'^[-_.=a-zA-Z0-9/]*$')
                                      endpoint:
                                        description: The account's URL. Defaults to `https://<account>.blob.core.windows.net`.
                                        maxLength: 512
                                        type: string
                                        x-kubernetes-validations:
                                          - message: must be the account's URL without a query, such as https://acmebackups.blob.core.windows.net
                                            rule: self.matches(r'^https?://[-.:\[\]a-zA-Z0-9]+(/[a-z0-9]+)?/?$')
                                      credentials:
                                        description: Defaults to the Pod's AKS workload identity.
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
                                            description: Key in the Secret. Defaults to `credential`.
                                            maxLength: 253
                                            minLength: 1
                                            pattern: ^[-._a-zA-Z0-9]+$
                                            type: string
                                      ca:
                                        description: CA certificates that verify the endpoint, replacing the public CAs.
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
                                            description: Key in the Secret. Defaults to `ca.crt`.
                                            maxLength: 253
                                            minLength: 1
                                            pattern: ^[-._a-zA-Z0-9]+$
                                            type: string
                                  local:
                                    description: An existing PVC, or one that the operator creates and retains.
                                    type: object
                                    x-kubernetes-validations:
                                      - message: set exactly one of claimName (use an existing claim) and size (create a claim)
                                        rule: has(self.claimName) != has(self.size)
                                      - message: 'storageClassName requires size: an existing claim already has a storage
                                          class'
                                        rule: '!has(self.storageClassName) || has(self.size)'
                                    properties:
                                      claimName:
                                        description: An existing PersistentVolumeClaim in the same namespace.
                                        maxLength: 253
                                        minLength: 1
                                        pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
                                        type: string
                                      size:
                                        description: Size of the PVC to create.
                                        maxLength: 32
                                        minLength: 1
                                        type: string
                                        x-kubernetes-validations:
                                          - message: must be a size such as 10Gi or 500Mi, without a space or a final B
                                            rule: self.matches(r'^(\d+(\.\d+)?|\.\d+)([eE][-+]?\d{1,2}|m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$')
                                      storageClassName:
                                        description: StorageClass of the new PVC. Defaults to the default class.
                                        maxLength: 253
                                        minLength: 1
                                        pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
                                        type: string
                                  encryption:
                                    description: Overrides `spec.backup.encryption` for backups and WAL in this store.
                                    type: object
                                    x-kubernetes-validations:
                                      - fieldPath: .disabled
                                        message: 'backups are encrypted by default: to store them unencrypted, set disabled:
                                          i-accept-plaintext-backups'
                                        rule: '!has(self.disabled) || self.disabled == ''i-accept-plaintext-backups'''
                                      - message: 'keySecret and disabled are mutually exclusive: set only one of them'
                                        rule: '!(has(self.disabled) && has(self.keySecret))'
                                    properties:
                                      keySecret:
                                        description: 'Defaults to the Secret `<cluster>-backup-key`. Create it and keep a
                                          copy elsewhere: the operator generates it only for `local` stores.'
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
                                            description: Secret key that holds 32 random bytes in base64, or `passphrase:TEXT`.
                                              Defaults to `key`.
                                            maxLength: 253
                                            minLength: 1
                                            pattern: ^[-._a-zA-Z0-9]+$
                                            type: string
                                      disabled:
                                        description: Set to `i-accept-plaintext-backups` to store backups unencrypted.
                                        maxLength: 64
                                        type: string
                            encryption:
                              description: Default encryption for all stores.
                              type: object
                              x-kubernetes-validations:
                                - fieldPath: .disabled
                                  message: 'backups are encrypted by default: to store them unencrypted, set disabled: i-accept-plaintext-backups'
                                  rule: '!has(self.disabled) || self.disabled == ''i-accept-plaintext-backups'''
                                - message: 'keySecret and disabled are mutually exclusive: set only one of them'
                                  rule: '!(has(self.disabled) && has(self.keySecret))'
                              properties:
                                keySecret:
                                  description: 'Defaults to the Secret `<cluster>-backup-key`. Create it and keep a copy elsewhere:
                                    the operator generates it only for `local` stores.'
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
                                      description: Secret key that holds 32 random bytes in base64, or `passphrase:TEXT`.
                                        Defaults to `key`.
                                      maxLength: 253
                                      minLength: 1
                                      pattern: ^[-._a-zA-Z0-9]+$
                                      type: string
                                disabled:
                                  description: Set to `i-accept-plaintext-backups` to store backups unencrypted.
                                  maxLength: 64
                                  type: string
                            compression:
                              description: Defaults to `gzip`.
                              enum:
                                - gzip
                                - none
                              type: string
                            readFrom:
                              description: How a physical backup reads the files. `connection` (default) works with any storage.
                                `volume` costs less CPU, but mounts a running instance's volume a second time.
                              enum:
                                - connection
                                - volume
                              type: string
                            walArchive:
                              description: Continuous archiving. If unset, it starts with the first physical Backup to the
                                first store, provided that store is not `local`.
                              type: object
                              x-kubernetes-validations:
                                - fieldPath: .maxRate
                                  message: 'maxRate is in bytes per second and must be at least 1Mi: at a lower rate, archiving
                                    cannot keep up with writes'
                                  rule: '!has(self.maxRate) || !self.maxRate.matches(r''^(\d+(\.\d+)?|\.\d+)([eE][-+]?\d{1,2}|m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$'')
                                    || quantity(self.maxRate).compareTo(quantity(''1Mi'')) >= 0'
                              properties:
                                enabled:
                                  description: '`false` disables archiving. Changing to or from `false` causes a rolling update
                                    with a switchover.'
                                  type: boolean
                                store:
                                  description: An `s3`, `gcs` or `azure` store in `stores`. Defaults to the first; once archiving
                                    has worked there, reordering `stores` has no effect.
                                  maxLength: 40
                                  minLength: 1
                                  pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                                  type: string
                                maxRate:
                                  description: Upload limit per instance in bytes per second, such as `20Mi`. Unlimited by
                                    default. It must exceed the average WAL rate, or the volumes fill up.
                                  maxLength: 32
                                  minLength: 1
                                  type: string
                                  x-kubernetes-validations:
                                    - message: must be a size such as 10Gi or 500Mi, without a space or a final B
                                      rule: self.matches(r'^(\d+(\.\d+)?|\.\d+)([eE][-+]?\d{1,2}|m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$')
                                recoveryWindowDays:
                                  description: Days for which WAL, and the base backup it needs, are kept. Defaults to 30.
                                    WAL that a backup needs is kept longer.
                                  maximum: 36500
                                  minimum: 0
                                  type: integer
                                expiry:
                                  description: '`Automatic` (default) deletes expired WAL. `Manual` only reports it in `status.backup.stores`.'
                                  enum:
                                    - Automatic
                                    - Manual
                                  type: string
                                conditionalWrites:
                                  description: '`required` (default) refuses a store without conditional writes, such as Garage
                                    or Backblaze B2. `optional` accepts it, although two copies of the cluster that share
                                    a folder could then overwrite each other''s WAL.'
                                  enum:
                                    - required
                                    - optional
                                  type: string
                            shipping:
                              description: For SQLite only. Changes are shipped every `replication.syncIntervalMilliseconds`.
                                If unset, a cluster that was created by release 0.8 or later ships pages to its first bucket,
                                unless `walArchive.enabled` is false.
                              type: object
                              x-kubernetes-validations:
                                - fieldPath: .unencrypted
                                  message: 'Litestream cannot encrypt: set method to pages, or unencrypted to i-accept-plaintext-backups'
                                  rule: has(self.unencrypted) || !has(self.method) || self.method == 'pages'
                              properties:
                                method:
                                  description: '`pages` stores changed pages, encrypted like the backups. `litestream` costs
                                    less CPU for a busy file of several GB, but cannot encrypt. Defaults to `pages`, unless
                                    `unencrypted` is set.'
                                  enum:
                                    - pages
                                    - litestream
                                  type: string
                                unencrypted:
                                  description: For `litestream`, it must be `i-accept-plaintext-backups`. Backups stay encrypted.
                                  enum:
                                    - i-accept-plaintext-backups
                                  type: string
                                store:
                                  description: A store in `stores`, for `litestream` not an `azure` one. Defaults to the first.
                                  maxLength: 40
                                  minLength: 1
                                  pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                                  type: string
                                recoveryWindowDays:
                                  description: Days for which any point in time can be restored. Defaults to 7.
                                  maximum: 90
                                  minimum: 1
                                  type: integer
                            jobMemory:
                              description: Minimum memory limit of backup and restore Jobs, such as `2Gi` for rows over 50
                                MB of text. The default grows with database size, from 256Mi.
                              maxLength: 32
                              minLength: 1
                              type: string
                              x-kubernetes-validations:
                                - message: must be a size such as 10Gi or 500Mi, without a space or a final B
                                  rule: self.matches(r'^(\d+(\.\d+)?|\.\d+)([eE][-+]?\d{1,2}|m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$')
                            stallTimeoutSeconds:
                              description: 'How long a Migration or an in-place Restore keeps clients stopped for a backup
                                that makes no progress. It then fails, and changes nothing. Default: 90.'
                              maximum: 86400
                              minimum: 10
                              type: integer
                        image:
                          description: Defaults to the source cluster's image.
                          maxLength: 512
                          minLength: 1
                          type: string
                        imagePullSecrets:
                          description: Image pull Secrets. Defaults to those of the source cluster, if it still exists.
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
                          description: Defaults to those of the source cluster.
                          maxProperties: 16
                          type: object
                          additionalProperties:
                            maxLength: 1024
                            type: string
                        seLinuxOptions:
                          description: Defaults to those of the source cluster.
                          required:
                            - level
                          type: object
                          properties:
                            level:
                              description: Such as `s0:c123,c456`. Pods that share a volume need the same level.
                              maxLength: 128
                              pattern: ^s[0-9]+(-s[0-9]+)?(:c[0-9]+([,.]c[0-9]+)*)?$
                              type: string
                        bootstrap:
                          description: Database and owner for the Secret `<cluster>-app`. Defaults to the source cluster's
                            spec, then to the names in the backup, then to `app`.
                          type: object
                          x-kubernetes-validations:
                            - fieldPath: .database
                              message: 'database cannot be postgres, template0, template1 or pgbouncer, nor begin with matriarch_restore_,
                                because these names are reserved: choose another name'
                              rule: '!has(self.database) || !(self.database in [''postgres'', ''template0'', ''template1'',
                                ''pgbouncer''] || self.database.startsWith(''matriarch_restore_''))'
                            - fieldPath: .owner
                              message: 'owner cannot be postgres, public, none, current_user, current_role or session_user,
                                nor begin with pg_ or matriarch_, because PostgreSQL and Matriarch reserve these names: choose
                                another name'
                              rule: '!has(self.owner) || !(self.owner in [''postgres'', ''public'', ''none'', ''current_user'',
                                ''current_role'', ''session_user''] || self.owner.startsWith(''pg_'') || self.owner.startsWith(''matriarch_''))'
                          properties:
                            database:
                              description: The application database. Defaults to `app`.
                              maxLength: 63
                              minLength: 1
                              pattern: ^[a-zA-Z_][-a-zA-Z0-9_]*$
                              type: string
                            owner:
                              description: The database owner. Defaults to `app`. Its password is in the Secret `<cluster>-app`.
                              maxLength: 63
                              minLength: 1
                              pattern: ^[a-zA-Z_][-a-zA-Z0-9_]*$
                              type: string
                            locale:
                              description: Sort order and character classes, such as `de_DE.UTF-8`, or `de-DE` with ICU. By
                                default, text sorts by code point.
                              maxLength: 63
                              minLength: 1
                              pattern: ^[a-zA-Z][-a-zA-Z0-9_.@=;]*$
                              type: string
                            localeProvider:
                              description: The library that implements `locale`. Defaults to `libc`.
                              enum:
                                - libc
                                - icu
                              type: string
                            encoding:
                              description: Defaults to `UTF8`. With another encoding, leave `locale` out or use ICU.
                              maxLength: 16
                              minLength: 1
                              pattern: ^[a-zA-Z][-a-zA-Z0-9_]*$
                              type: string
                    holdScheduledJobs:
                      description: Keeps pg_cron, pg_partman and TimescaleDB from running jobs in a new cluster, by adding
                        to its `parameters`. Defaults to true, unless the source cluster is lost and its latest data is restored.
                      type: boolean
                    postgresTablesInto:
                      description: The database that receives the tables that a logical backup has from the database `postgres`.
                        Defaults to `postgres_restored`.
                      maxLength: 63
                      minLength: 1
                      type: string
                recoveryTarget:
                  description: 'Target for point-in-time recovery (PITR) of a physical backup. If unset, a named backup is
                    restored to its end, and any other source to its latest data. For SQLite, `time` and `to: latest` restore
                    the shipped changes.'
                  type: object
                  x-kubernetes-validations:
                    - message: set exactly one of to (latest or immediate), time, lsn, xid and name
                      rule: '[has(self.to), has(self.time), has(self.lsn), has(self.xid), has(self.name)].filter(x, x).size()
                        == 1'
                  properties:
                    to:
                      description: '`latest` replays all archived WAL. `immediate` stops once the backup is consistent.'
                      enum:
                        - latest
                        - immediate
                      type: string
                    time:
                      description: Includes commits up to and at this time, such as `2026-03-01T14:05:00Z` or psql's `2026-03-01
                        14:05:00+00`. The zone is required.
                      maxLength: 40
                      pattern: ^\d{4}-\d\d-\d\d[T ]\d\d:\d\d:\d\d([.]\d{1,6})?(Z|[+-]\d\d(:?\d\d)?)$
                      type: string
                    lsn:
                      description: Includes commits before this LSN, such as `0/3000148`. A record that starts at the LSN
                        is not replayed.
                      maxLength: 17
                      pattern: ^[0-9A-Fa-f]{1,8}/[0-9A-Fa-f]{1,8}$
                      type: string
                    xid:
                      description: ID of the last transaction to include.
                      maxLength: 20
                      pattern: ^[0-9]{1,20}$
                      type: string
                    name:
                      description: A restore point from `pg_create_restore_point`.
                      maxLength: 63
                      minLength: 1
                      type: string
                inPlace:
                  description: Replaces a cluster's data after a safety backup. Clients are rejected from before the safety
                    backup until the data is replaced. A logical restore replaces one database at a time. A physical restore
                    stops the instances, replaces everything, and keeps the old data on the primary's volume until its removal
                    is confirmed.
                  required:
                    - confirm
                  type: object
                  properties:
                    confirm:
                      description: Must equal `target.cluster`, or `<cluster>/<database>` if `database` is set.
                      maxLength: 127
                      type: string
                    skipSafetyBackup:
                      description: Lets a physical or SQLite restore replace data that can no longer be backed up. The old
                        data is still kept.
                      type: boolean
                    acceptDataLoss:
                      description: Lets a lost shard be restored alone, although its archive may lack its last commits.
                      type: boolean
                    applicationSelector:
                      description: Deployments and StatefulSets to scale to zero before the safety backup. They are scaled
                        back when the Restore ends, even on failure.
                      required:
                        - matchLabels
                      type: object
                      x-kubernetes-validations:
                        - fieldPath: .matchLabels
                          message: 'matchLabels has an invalid label name: write labels as `kubectl get deploy --show-labels`
                            shows them'
                          rule: self.matchLabels.all(k, k.matches('^([a-z0-9.-]{1,253}/)?[A-Za-z0-9]([A-Za-z0-9_.-]{0,61}[A-Za-z0-9])?$'))
                      properties:
                        matchLabels:
                          description: Labels that a Deployment or StatefulSet must all have.
                          maxProperties: 16
                          minProperties: 1
                          type: object
                          additionalProperties:
                            maxLength: 63
                            pattern: ^([A-Za-z0-9]([A-Za-z0-9_.-]*[A-Za-z0-9])?)?$
                            type: string
                database:
                  description: Restores only this database of a logical backup. With `tables`, the database that has them,
                    which defaults to the application's.
                  maxLength: 63
                  minLength: 1
                  type: string
                tables:
                  description: Puts tables of the backup beside the live ones, while the application runs. Only a copy's owner
                    gets access.
                  required:
                    - names
                    - intoSchema
                  type: object
                  properties:
                    names:
                      description: Such as `User` or `billing.invoice`. Quotes are optional.
                      maxItems: 200
                      minItems: 1
                      type: array
                      x-kubernetes-list-type: atomic
                      items:
                        maxLength: 300
                        minLength: 1
                        type: string
                    intoSchema:
                      description: A schema without live tables, which is created if needed. For SQLite, a prefix of the tables'
                        names.
                      maxLength: 63
                      minLength: 1
                      type: string
                    storage:
                      description: Volume of the temporary PostgreSQL server.
                      type: object
                      properties:
                        size:
                          description: Defaults to 2 times a physical (3 for a Migration) or 4 times a logical backup, plus
                            2Gi for WAL.
                          maxLength: 32
                          minLength: 1
                          type: string
                          x-kubernetes-validations:
                            - message: must be a size such as 10Gi or 500Mi, without a space or a final B
                              rule: self.matches(r'^(\d+(\.\d+)?|\.\d+)([eE][-+]?\d{1,2}|m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$')
                        storageClassName:
                          description: StorageClass of the volume created for each drill. If unset, an emptyDir is used.
                          maxLength: 253
                          minLength: 1
                          pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
                          type: string
                undo:
                  description: Lists commits, or previews or reverts one or a span. `source` is any physical backup beside
                    the WAL archive.
                  type: object
                  properties:
                    since:
                      description: Lists the transactions since this time. Defaults to an hour before the Restore's creation.
                      maxLength: 40
                      pattern: ^\d{4}-\d{2}-\d{2}[T ]\d{2}:\d{2}:\d{2}(\.\d{1,9})?(Z|[+-]\d{2}(:?\d{2})?)$
                      type: string
                    until:
                      description: The time of the last commit to include.
                      maxLength: 40
                      pattern: ^\d{4}-\d{2}-\d{2}[T ]\d{2}:\d{2}:\d{2}(\.\d{1,9})?(Z|[+-]\d{2}(:?\d{2})?)$
                      type: string
                    database:
                      description: Lists only this database. With `all`, defaults to the application's.
                      maxLength: 63
                      minLength: 1
                      type: string
                    tables:
                      description: Lists only the commits that changed these tables. With `all`, the tables to revert.
                      maxItems: 200
                      minItems: 1
                      type: array
                      x-kubernetes-list-type: atomic
                      items:
                        maxLength: 300
                        minLength: 1
                        type: string
                    all:
                      description: 'Previews or reverts the span from `since` to `until`: reinserts vanished rows, and refills
                        recreated columns.'
                      type: boolean
                    columns:
                      description: With `all`, also reverts these columns, each as `COLUMN` or `TABLE.COLUMN`.
                      maxItems: 200
                      minItems: 1
                      type: array
                      x-kubernetes-list-type: atomic
                      items:
                        maxLength: 300
                        minLength: 1
                        type: string
                    deleteInserted:
                      description: With `all`, also deletes the rows that the span inserted.
                      type: boolean
                    limit:
                      description: The number of transactions or rows in the report. Defaults to 20.
                      maximum: 10000
                      minimum: 0
                      type: integer
                    transaction:
                      description: The ID of the transaction to preview or revert.
                      maxLength: 19
                      pattern: ^[0-9]{1,19}$
                      type: string
                    confirm:
                      description: Set this to `target.cluster` to revert. Otherwise nothing is changed.
                      maxLength: 63
                      type: string
                    skipConflicts:
                      description: Reverts the other rows if some have conflicts.
                      type: boolean
                    skipTables:
                      description: Tables to leave as they are.
                      maxItems: 200
                      minItems: 1
                      type: array
                      x-kubernetes-list-type: atomic
                      items:
                        maxLength: 300
                        minLength: 1
                        type: string
                    reportTokenSha256:
                      description: Set by `matriarch undo`, which presents the token through a port-forward to receive row
                        values.
                      maxLength: 64
                      pattern: ^[0-9a-f]{64}$
                      type: string
                    storage:
                      description: Volume of the temporary PostgreSQL server.
                      type: object
                      properties:
                        size:
                          description: Defaults to 2 times a physical (3 for a Migration) or 4 times a logical backup, plus
                            2Gi for WAL.
                          maxLength: 32
                          minLength: 1
                          type: string
                          x-kubernetes-validations:
                            - message: must be a size such as 10Gi or 500Mi, without a space or a final B
                              rule: self.matches(r'^(\d+(\.\d+)?|\.\d+)([eE][-+]?\d{1,2}|m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$')
                        storageClassName:
                          description: StorageClass of the volume created for each drill. If unset, an emptyDir is used.
                          maxLength: 253
                          minLength: 1
                          pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
                          type: string
                maxRate:
                  description: Limit for backup data and WAL in uncompressed bytes per second, such as `50Mi`. Unlimited by
                    default.
                  maxLength: 32
                  minLength: 1
                  type: string
                  x-kubernetes-validations:
                    - message: must be a size such as 10Gi or 500Mi, without a space or a final B
                      rule: self.matches(r'^(\d+(\.\d+)?|\.\d+)([eE][-+]?\d{1,2}|m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$')
            status:
              description: Observed state of the restore.
              type: object
              properties:
                observedGeneration:
                  description: The last generation that the operator reconciled; initially -1.
                  format: int64
                  type: integer
                  default: -1
                phase:
                  description: Summary for display. Programs should read `conditions`.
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
                        description: Condition type, in CamelCase.
                        maxLength: 316
                        type: string
                      status:
                        enum:
                          - 'True'
                          - 'False'
                          - Unknown
                        type: string
                      observedGeneration:
                        description: The generation that this condition is based on.
                        format: int64
                        type: integer
                      lastTransitionTime:
                        description: When `status` last changed.
                        format: date-time
                        type: string
                      reason:
                        description: Machine-readable CamelCase reason.
                        maxLength: 128
                        minLength: 1
                        pattern: ^[A-Za-z]([A-Za-z0-9_,:]*[A-Za-z0-9_])?$
                        type: string
                      message:
                        description: Human-readable cause and next step.
                        maxLength: 4096
                        type: string
                resolved:
                  description: Where the latest data was found, for a Restore that names neither a backup nor a recovery target.
                  required:
                    - replays
                  type: object
                  properties:
                    backup:
                      description: The Backup, for `source.schedule`. Unset if only the store still has the backups.
                      type: string
                    method:
                      description: The method, for `source.store`.
                      type: string
                    replays:
                      description: 'Whether the archived changes are replayed, as with `recoveryTarget.to: latest`.'
                      type: boolean
                backupName:
                  description: File name of the backup being restored.
                  type: string
                checked:
                  description: The backup that was checked. The restore uses only this backup.
                  type: object
                  properties:
                    folder:
                      description: The source cluster's folder under `source.store`; unset if that is already the full path.
                      maxLength: 1024
                      type: string
                    manifestSha256:
                      type: string
                    takenAt:
                      description: 'Time of the data: the start of a logical backup or the end of a physical one.'
                      format: date-time
                      type: string
                    shippedState:
                      description: Identifies the state among a SQLite cluster's shipped changes.
                      maxLength: 40
                      type: string
                    postgresVersion:
                      type: string
                    sizeBytes:
                      description: Uncompressed size.
                      format: int64
                      type: integer
                    database:
                      description: The backup's largest database.
                      type: string
                    owner:
                      type: string
                    preloadedFor:
                      description: A logical backup's extensions that need a preloaded library, as JSON.
                      type: string
                restorePoint:
                  description: The restore point to which the members of a sharded cluster are recovered.
                  required:
                    - name
                    - createdAt
                  type: object
                  properties:
                    name:
                      type: string
                    createdAt:
                      format: date-time
                      type: string
                sourceWal:
                  description: WAL position that the archive must reach; unset if the source could not be queried.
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
                  description: UID of the target DatabaseCluster.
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
                  description: The current step.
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
                  description: Progress as reported by the Job.
                  type: object
                  properties:
                    step:
                      description: The current step.
                      maxLength: 64
                      type: string
                    percent:
                      description: Based on the estimated size; unset without an estimate.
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
                      description: Rate over the last ten seconds; unset while idle.
                      format: int64
                      type: integer
                    estimatedCompletion:
                      description: Expected end of this step at that rate; unset without an estimate.
                      format: date-time
                      type: string
                    updatedAt:
                      format: date-time
                      type: string
                    message:
                      maxLength: 1024
                      type: string
                verification:
                  description: Comparison of the restored data with the manifest.
                  type: object
                  properties:
                    tables:
                      description: Tables whose row count and hash match.
                      type: integer
                    rows:
                      format: int64
                      type: integer
                    differing:
                      description: Tables that do not match. Any entry fails the restore.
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
                  description: Result of a physical restore.
                  type: object
                  properties:
                    lsn:
                      description: Where replay ended.
                      type: string
                    timeline:
                      description: The timeline started at `lsn`.
                      type: integer
                    time:
                      description: 'SQLite only: the database has every commit before this time, and none after the target.'
                      format: date-time
                      type: string
                    lastCommit:
                      description: Commit time of the last replayed transaction, if any.
                      format: date-time
                      type: string
                    archivedUntil:
                      description: When the newest WAL reachable from the backup was archived.
                      format: date-time
                      type: string
                    systemIdentifier:
                      type: string
                    sizeBytes:
                      description: Size of the backup's files.
                      format: int64
                      type: integer
                    walBytes:
                      description: Amount of WAL replayed.
                      format: int64
                      type: integer
                    reusedBytes:
                      description: Existing data that an in-place restore reused instead of downloading.
                      format: int64
                      type: integer
                notRestored:
                  description: Later writes that the store shows. Never set for a backup or recovery target that you chose.
                  type: string
                scheduledJobs:
                  description: Whether scheduled jobs run in the new cluster, and how to change that.
                  type: string
                rtoSeconds:
                  description: Time from the Restore's creation until the cluster accepted writes.
                  format: int64
                  type: integer
                rpoSeconds:
                  description: 'Upper bound on data loss: 0 for an exact target. Otherwise the time until the Restore''s creation
                    from the last replayed commit (`latest`) or from `checked.takenAt` (`immediate` or no target).'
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
                      description: Machine-readable CamelCase reason.
                      maxLength: 128
                      type: string
                    message:
                      description: Human-readable cause and next step.
                      maxLength: 4096
                      type: string
              default:
                observedGeneration: -1
      subresources:
        status: {}
{{- end }}
