# Generated from operator/matriarch/api/backup/spec.py by `make generate`. Change it there.
{{- if .Values.crds.enabled }}
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: backups.matriarch.dev
  labels:
    {{- include "matriarch.labels" . | nindent 4 }}
  {{- if .Values.crds.keep }}
  annotations:
    helm.sh/resource-policy: keep
  {{- end }}
spec:
  group: matriarch.dev
  names:
    kind: Backup
    listKind: BackupList
    plural: backups
    singular: backup
    shortNames:
      - bak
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
          jsonPath: .spec.cluster
        - name: Status
          type: string
          jsonPath: .status.phase
        - name: Finished
          type: date
          jsonPath: .status.finishedAt
        - name: Size
          type: integer
          jsonPath: .status.storedBytes
        - name: Age
          type: date
          jsonPath: .metadata.creationTimestamp
        - name: Method
          type: string
          jsonPath: .spec.method
          priority: 1
        - name: Type
          type: string
          jsonPath: .status.physical.type
          priority: 1
        - name: Store
          type: string
          jsonPath: .status.store.name
          priority: 1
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
          description: One backup of a DatabaseCluster.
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
              description: What to back up, how and where.
              required:
                - cluster
              type: object
              x-kubernetes-validations:
                - message: 'the spec cannot change, because this resource runs only once: create a new one instead'
                  rule: self == oldSelf
                - fieldPath: .incremental
                  message: 'incremental applies only to physical backups: set method to physical, or remove incremental'
                  rule: '!has(self.incremental) || (has(self.method) && self.method == ''physical'')'
                - fieldPath: .format
                  message: 'format applies only to logical backups: remove it, or set method to logical'
                  rule: '!has(self.format) || !has(self.method) || self.method == ''logical'''
                - fieldPath: .jobs
                  message: 'jobs applies only to the directory format: set format to directory, or remove jobs'
                  rule: '!has(self.jobs) || (has(self.format) && self.format == ''directory'')'
                - fieldPath: .maxRate
                  message: 'maxRate is in bytes per second and must be at least 1Mi, such as 20Mi: at a lower rate, one GiB
                    takes over 15 minutes'
                  rule: '!has(self.maxRate) || !self.maxRate.matches(r''^(\d+(\.\d+)?|\.\d+)([eE][-+]?\d{1,2}|m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$'')
                    || quantity(self.maxRate).compareTo(quantity(''1Mi'')) >= 0'
              properties:
                cluster:
                  description: The DatabaseCluster, in the same namespace.
                  maxLength: 40
                  minLength: 1
                  pattern: ^[a-z]([-a-z0-9]*[a-z0-9])?$
                  type: string
                method:
                  description: '`logical` (default) dumps SQL. `physical` copies data files and suits large databases. A multi-primary
                    or sharded cluster has only `physical`.'
                  enum:
                    - logical
                    - physical
                  type: string
                format:
                  description: 'Logical format: `plain` (default) is one SQL file; `directory` dumps large tables in parallel.'
                  enum:
                    - plain
                    - directory
                  type: string
                jobs:
                  description: Parallel sessions for `directory` backup and restore. Defaults to 2.
                  maximum: 8
                  minimum: 1
                  type: integer
                incremental:
                  description: Makes a physical backup incremental; `{}` uses the defaults. If unset, the backup is full.
                  type: object
                  properties:
                    maxIncrements:
                      description: Incremental backups between full ones. A restore reads the whole chain. Defaults to 6.
                      maximum: 100
                      minimum: 1
                      type: integer
                store:
                  description: A store in the cluster's `spec.backup.stores`. Defaults to the first.
                  maxLength: 40
                  minLength: 1
                  pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                  type: string
                target:
                  description: The instance to read from. Defaults to `prefer-replica`, but a logical backup of unlogged tables
                    reads the primary.
                  enum:
                    - prefer-replica
                    - primary
                  type: string
                maxRate:
                  description: Read limit in uncompressed bytes per second, such as `20Mi`. Unlimited by default.
                  maxLength: 32
                  minLength: 1
                  type: string
                  x-kubernetes-validations:
                    - message: must be a size such as 10Gi or 500Mi, without a space or a final B
                      rule: self.matches(r'^(\d+(\.\d+)?|\.\d+)([eE][-+]?\d{1,2}|m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$')
            status:
              description: Observed state of the backup.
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
                id:
                  description: The backup's random ID.
                  type: string
                backupName:
                  description: File name in the store, by which a restore selects it.
                  type: string
                store:
                  description: Copy of the store's settings, for restores after the cluster is deleted.
                  required:
                    - name
                  type: object
                  x-kubernetes-validations:
                    - message: set exactly one of s3, gcs, azure and local
                      rule: '[has(self.s3), has(self.gcs), has(self.azure), has(self.local)].filter(x, x).size() == 1'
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
                            - message: 'must be a name in lower case, such as acme-backups, and not a URL: put a path in prefix'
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
                          description: Protects objects from deletion and overwriting. The bucket must be created with Object
                            Lock.
                          required:
                            - mode
                            - days
                          type: object
                          properties:
                            mode:
                              description: '`Compliance` binds even the account owner. `Governance` can be bypassed with permission.'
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
                          description: Sends encryption headers with each new object. Needed only if the bucket's policy requires
                            them.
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
                          message: 'Google does not allow bucket names that begin with goog or contain google: name an existing
                            bucket'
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
                            - message: 'must be a name in lower case, such as acme-backups, and not a URL: put a path in prefix'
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
                            - message: 'must be a name in lower case, such as acme-backups, and not a URL: put a path in prefix'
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
                folder:
                  description: The cluster's folder under the store's prefix, for a Restore's `source.store.cluster`.
                  maxLength: 256
                  type: string
                keySecret:
                  description: The Secret with the encryption key.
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
                      description: Secret key that holds 32 random bytes in base64, or `passphrase:TEXT`. Defaults to `key`.
                      maxLength: 253
                      minLength: 1
                      pattern: ^[-._a-zA-Z0-9]+$
                      type: string
                startsChain:
                  description: Whether the SQLite cluster shipped its changed pages to the same store, where they follow this
                    backup.
                  type: boolean
                location:
                  description: 'URL of the data object, such as `s3://bucket/prefix/…`: the file map of a physical backup,
                    otherwise the SQL.'
                  maxLength: 1024
                  type: string
                manifestSha256:
                  description: Hash of the manifest, which is written last and completes the backup.
                  type: string
                lacksSince:
                  description: When the backup began waiting for a prerequisite, such as a Secret. It fails after an hour.
                  format: date-time
                  type: string
                startedAt:
                  format: date-time
                  type: string
                finishedAt:
                  format: date-time
                  type: string
                sizeBytes:
                  description: Uncompressed size.
                  format: int64
                  type: integer
                storedBytes:
                  description: Size after compression and encryption.
                  format: int64
                  type: integer
                sha256:
                  description: Hash of the stored data object.
                  type: string
                encrypted:
                  type: boolean
                keyId:
                  description: Identifies the encryption key; not secret.
                  type: string
                compression:
                  type: string
                instance:
                  description: The instance that was backed up.
                  type: string
                readFrom:
                  description: 'How a physical backup reads that instance: `connection` or `volume`.'
                  type: string
                lsn:
                  type: string
                timeline:
                  format: int64
                  type: integer
                systemIdentifier:
                  type: string
                postgresVersion:
                  type: string
                databases:
                  type: integer
                tables:
                  type: integer
                rows:
                  format: int64
                  type: integer
                bookkeepingRows:
                  description: Those of `rows` that every new database has, such as the migration history.
                  format: int64
                  type: integer
                physical:
                  description: Details of a physical backup, which is consistent from `status.lsn`.
                  type: object
                  properties:
                    startLsn:
                      description: Start of the included WAL.
                      type: string
                    files:
                      type: integer
                    pages:
                      description: 'Page checksums: `passed`, `suspect` (some failed) or `off` (disabled on the server).'
                      maxLength: 16
                      type: string
                    pagesChecked:
                      format: int64
                      type: integer
                    badPages:
                      format: int64
                      type: integer
                    type:
                      description: '`full` or `incremental`.'
                      maxLength: 16
                      type: string
                    parent:
                      description: ID of the backup that this one depends on.
                      maxLength: 64
                      type: string
                    increments:
                      description: Incremental backups in the chain, including this one.
                      type: integer
                    fullBecause:
                      description: Why a full backup was taken instead of an incremental one.
                      maxLength: 512
                      type: string
                    wholeBytes:
                      description: Total size of the restored files.
                      format: int64
                      type: integer
                members:
                  maxItems: 33
                  type: array
                  x-kubernetes-list-type: atomic
                  items:
                    description: A part of the backup of a multi-primary or sharded cluster.
                    required:
                      - name
                      - backup
                    type: object
                    properties:
                      name:
                        description: The member, such as `w1` or `s2`.
                        maxLength: 8
                        type: string
                      backup:
                        description: Its Backup.
                        type: string
                restorePoint:
                  description: The point in WAL at which the members of a sharded cluster are consistent.
                  required:
                    - name
                    - createdAt
                    - segments
                  type: object
                  properties:
                    name:
                      type: string
                    createdAt:
                      format: date-time
                      type: string
                    segments:
                      description: For each member, the WAL segment that must be archived.
                      maxProperties: 33
                      type: object
                      additionalProperties:
                        type: string
                    positions:
                      maxItems: 33
                      type: array
                      x-kubernetes-list-type: atomic
                      items:
                        description: A member's WAL has the restore point between the LSNs `start` and `end`.
                        required:
                          - name
                          - system
                          - timeline
                          - start
                          - end
                        type: object
                        properties:
                          name:
                            type: string
                          system:
                            description: The member's system identifier.
                            type: string
                          timeline:
                            format: int64
                            type: integer
                          start:
                            type: string
                          end:
                            type: string
                    layout:
                      description: Digest of the shards' schema and the placement of buckets.
                      type: string
                clusterSpec:
                  description: The spec of a cluster with members, as JSON. A Restore creates the new cluster from it.
                  type: string
                warnings:
                  description: Omissions and other warnings about a completed backup.
                  maxItems: 10
                  type: array
                  x-kubernetes-list-type: atomic
                  items:
                    maxLength: 512
                    type: string
                job:
                  type: string
                attempt:
                  type: integer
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
      selectableFields:
        - jsonPath: .spec.cluster
{{- end }}
