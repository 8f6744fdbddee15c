# Generated from operator/matriarch/api/backup/spec.py by `make generate`. Change it there.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: backups.matriarch.dev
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
              description: What to back up, how, and where to.
              required:
                - cluster
              type: object
              x-kubernetes-validations:
                - message: 'the spec cannot change, because this runs only once: make a new object instead'
                  rule: self == oldSelf
                - fieldPath: .incremental
                  message: 'incremental is of physical backups alone: set method to physical, or leave incremental out'
                  rule: '!has(self.incremental) || (has(self.method) && self.method == ''physical'')'
                - fieldPath: .format
                  message: 'format is of logical backups alone: leave it out, or set method to logical'
                  rule: '!has(self.format) || !has(self.method) || self.method == ''logical'''
                - fieldPath: .jobs
                  message: 'jobs read the tables of a backup in a directory: set format to directory, or leave jobs out'
                  rule: '!has(self.jobs) || (has(self.format) && self.format == ''directory'')'
                - fieldPath: .maxRate
                  message: 'maxRate is in bytes a second and at least 1Mi, such as 20Mi: with less, a GiB takes longer than
                    a quarter of an hour'
                  rule: '!has(self.maxRate) || quantity(self.maxRate).compareTo(quantity(''1Mi'')) >= 0'
              properties:
                cluster:
                  description: The DatabaseCluster, in the same namespace.
                  maxLength: 40
                  minLength: 1
                  pattern: ^[a-z]([-a-z0-9]*[a-z0-9])?$
                  type: string
                method:
                  description: '`logical` (SQL; if absent) or `physical`: the files of an instance, for large databases.'
                  enum:
                    - logical
                    - physical
                  type: string
                format:
                  description: 'Of a logical one: `plain` (one SQL text; if absent), or `directory`: big tables by several
                    sessions at a time.'
                  enum:
                    - plain
                    - directory
                  type: string
                jobs:
                  description: How many sessions that are, also when it is restored; 2 if absent.
                  maximum: 8
                  minimum: 1
                  type: integer
                incremental:
                  description: Of a physical backup only what changed since the one before; `{}` for the defaults. Full if
                    absent.
                  type: object
                  properties:
                    maxIncrements:
                      description: After so many a full one is made again; 6 if absent. A restore reads all of a chain.
                      maximum: 100
                      minimum: 1
                      type: integer
                store:
                  description: One of the cluster's `spec.backup.stores`; the first if absent.
                  maxLength: 40
                  minLength: 1
                  pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                  type: string
                target:
                  description: The instance to read from; `prefer-replica` if absent.
                  enum:
                    - prefer-replica
                    - primary
                  type: string
                maxRate:
                  description: Bytes a second that are read of the database at most, before compression, such as `20Mi`; not
                    limited if absent.
                  maxLength: 32
                  minLength: 1
                  pattern: ^(\d+(\.\d+)?|\.\d+)([eE][-+]?\d{1,2}|m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$
                  type: string
            status:
              description: The backup as it was last seen.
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
                id:
                  description: The backup's random id.
                  type: string
                backupName:
                  description: 'Its file name in the store: what a restore asks for.'
                  type: string
                store:
                  description: A copy of the store's settings, so that a restore works when the cluster is gone.
                  required:
                    - name
                  type: object
                  x-kubernetes-validations:
                    - message: 'set exactly one of s3, gcs and local: a store is of one kind'
                      rule: '[has(self.s3), has(self.gcs), has(self.local)].filter(x, x).size() == 1'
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
                          description: Puts the bucket into the path instead of the host name; if absent, exactly when `endpoint`
                            is set.
                          type: boolean
                        credentials:
                          description: 'If absent, the role that Amazon gives to the Pods: that of their accounts, or the
                            node''s.'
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
                          description: What is written can neither be deleted nor replaced for so long. The bucket must have
                            been made with it.
                          required:
                            - mode
                            - days
                          type: object
                          properties:
                            mode:
                              description: '`Compliance` binds everybody, the account''s owner too; `Governance` yields to
                                who may bypass it.'
                              enum:
                                - Governance
                                - Compliance
                              type: string
                            days:
                              description: From the moment of writing. Longer than retention keeps backups, and than the recovery
                                window.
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
                          message: 'no bucket''s name begins with goog or holds google, as Google makes none: name an existing
                            one'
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
                          description: If absent, the identity that Google gives to the Pods (workload identity, or that of
                            the node).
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
                              description: Key within the Secret that holds the JSON which Google gave; `key.json` if absent.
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
                          description: 'The bucket''s project, for the client library. No request needs it: a bucket''s name
                            is unique among all.'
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
                folder:
                  description: 'The cluster''s folder below the store''s prefix: what `source.store.cluster` of a Restore
                    takes.'
                  maxLength: 256
                  type: string
                keySecret:
                  description: The Secret whose key it was encrypted with.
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
                location:
                  description: Address of the data object, such as `s3://bucket/prefix/…`; of a physical backup that of its
                    map, of one in a directory that of its SQL.
                  maxLength: 1024
                  type: string
                manifestSha256:
                  description: 'Of the manifest, which is written last: without it there is no backup.'
                  type: string
                lacksSince:
                  description: Since when something is missing without which it can't begin, such as a Secret. It fails after
                    an hour.
                  format: date-time
                  type: string
                startedAt:
                  format: date-time
                  type: string
                finishedAt:
                  format: date-time
                  type: string
                sizeBytes:
                  description: Before compression.
                  format: int64
                  type: integer
                storedBytes:
                  description: 'As stored: compressed and encrypted.'
                  format: int64
                  type: integer
                sha256:
                  description: Of that object as stored.
                  type: string
                encrypted:
                  type: boolean
                keyId:
                  description: Names the encryption key without showing it.
                  type: string
                compression:
                  type: string
                instance:
                  description: The instance it was read from.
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
                physical:
                  description: What only a physical backup has. It is consistent from the status' `lsn` on.
                  type: object
                  properties:
                    startLsn:
                      description: Where the WAL that it holds begins.
                      type: string
                    files:
                      type: integer
                    pages:
                      description: '`passed`; `suspect`: pages fail their checksum; `off`: the server has no data checksums.'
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
                      description: 'The id of the backup that it builds on: what it lacks is in there.'
                      maxLength: 64
                      type: string
                    increments:
                      description: How many there are in its chain after the full one, this one included.
                      type: integer
                    fullBecause:
                      description: Why it is full although an incremental one was asked for.
                      maxLength: 512
                      type: string
                    wholeBytes:
                      description: Of all files as a restore lays them down.
                      format: int64
                      type: integer
                warnings:
                  description: What a complete backup lacks, and what else to know of it.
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
      selectableFields:
        - jsonPath: .spec.cluster
