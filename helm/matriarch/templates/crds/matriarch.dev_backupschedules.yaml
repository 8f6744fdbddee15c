# Generated from operator/matriarch/api/backup/schedule.py by `make generate`. Change it there.
{{- if .Values.crds.enabled }}
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: backupschedules.matriarch.dev
  labels:
    {{- include "matriarch.labels" . | nindent 4 }}
  {{- if .Values.crds.keep }}
  annotations:
    helm.sh/resource-policy: keep
  {{- end }}
spec:
  group: matriarch.dev
  names:
    kind: BackupSchedule
    listKind: BackupScheduleList
    plural: backupschedules
    singular: backupschedule
    shortNames:
      - bks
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
        - name: Cluster
          type: string
          jsonPath: .spec.cluster
        - name: Cron
          type: string
          jsonPath: .spec.cron
        - name: Next
          type: string
          jsonPath: .status.nextRun
        - name: Last Success
          type: date
          jsonPath: .status.lastSuccess
        - name: Age
          type: date
          jsonPath: .metadata.creationTimestamp
        - name: Restorable
          type: string
          jsonPath: .status.conditions[?(@.type=='Restorable')].status
          priority: 1
        - name: Suspended
          type: boolean
          jsonPath: .spec.suspend
          priority: 1
        - name: Time Zone
          type: string
          jsonPath: .spec.timeZone
          priority: 1
        - name: Message
          type: string
          jsonPath: .status.conditions[?(@.type=='Ready')].message
          priority: 1
      schema:
        openAPIV3Schema:
          type: object
          description: Backs up a DatabaseCluster on a schedule and deletes expired backups.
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
                  maxLength: 48
                generateName:
                  type: string
            spec:
              description: Backup times, options and retention.
              required:
                - cluster
                - cron
              type: object
              x-kubernetes-validations:
                - fieldPath: .cron
                  message: 'cron does not support ?: write * in its place, and use five fields, such as 0 2 * * *'
                  rule: '!self.cron.contains(''?'')'
                - fieldPath: .cron
                  message: cron must be @hourly, @daily, @weekly, @monthly, @yearly, or five fields of crontab syntax (minute,
                    hour, day of the month, month, day of the week), such as 0 2 * * *
                  rule: self.cron.contains('?') || self.cron.lowerAscii().matches('^@(hourly|daily|midnight|weekly|monthly|yearly|annually)$')
                    || self.cron.matches(r'^[0-9*,/-]+[ \t]+[0-9*,/-]+[ \t]+[0-9*,/LWlw-]+[ \t]+[0-9A-Za-z*,/-]+[ \t]+[0-9A-Za-z*,/#-]+$')
                - fieldPath: .cron
                  message: 'cron never fires, because none of its months has such a day: choose a day that exists, or L for
                    the last of each month'
                  rule: '!self.cron.lowerAscii().matches(''^[^ ]+[ ]+[^ ]+[ ]+((30|31)([,-](30|31))*[ ]+(0?2|feb)|31[ ]+(0?[2469]|11|feb|apr|jun|sep|nov)([,](0?[2469]|11|feb|apr|jun|sep|nov))*)[
                    ]+[*]$'')'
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
                cron:
                  description: Cron expression (minute, hour, day of month, month, day of week), such as `0 2 * * *`, or a
                    macro such as `@daily`.
                  maxLength: 120
                  minLength: 1
                  type: string
                timeZone:
                  description: Time zone, such as `Europe/Berlin`. Defaults to `UTC`.
                  maxLength: 64
                  minLength: 1
                  pattern: ^[A-Za-z][A-Za-z0-9_+-]*(/[A-Za-z0-9_+-]+)*$
                  type: string
                suspend:
                  description: Suspends new backups. Running ones continue.
                  type: boolean
                immediate:
                  description: Takes the first backup at once if the cluster has none. Defaults to true.
                  type: boolean
                method:
                  description: '`logical` (default) dumps SQL. `physical` copies data files and suits large databases.'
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
                  description: Makes physical backups incremental; `{}` uses the defaults. If unset, backups are full.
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
                  description: Read limit in uncompressed bytes per second, such as `20Mi`. Unlimited by default. Drills have
                    their own limit.
                  maxLength: 32
                  minLength: 1
                  type: string
                  x-kubernetes-validations:
                    - message: must be a size such as 10Gi or 500Mi, without a space or a final B
                      rule: self.matches(r'^(\d+(\.\d+)?|\.\d+)([eE][-+]?\d{1,2}|m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$')
                retention:
                  description: Retention policy. Defaults to 30 days.
                  type: object
                  properties:
                    days:
                      description: Maximum age. The newest good backup of each of the last 3 days that have one (at most `days`)
                        is kept at any age. Defaults to 30 if no rule is set.
                      maximum: 36500
                      minimum: 1
                      type: integer
                    count:
                      description: Number of newest good backups to keep.
                      maximum: 10000
                      minimum: 1
                      type: integer
                    daily:
                      description: Keeps the newest good backup of each of the last N UTC days that have one.
                      maximum: 3660
                      minimum: 1
                      type: integer
                    weekly:
                      description: Like `daily`, by ISO week.
                      maximum: 1040
                      minimum: 1
                      type: integer
                    monthly:
                      description: Like `daily`, by month.
                      maximum: 1200
                      minimum: 1
                      type: integer
                    yearly:
                      description: Like `daily`, by year.
                      maximum: 100
                      minimum: 1
                      type: integer
                    storeDays:
                      description: 'Maximum age of the cluster''s other backups in this store: manual ones, those before deploys
                        and restores, those of deleted schedules, and the newest verified one. If unset, they never expire.'
                      maximum: 36500
                      minimum: 1
                      type: integer
                    graceHours:
                      description: Hours that an expired backup is listed in the status before a retention run deletes it.
                        Defaults to 0.
                      maximum: 8760
                      minimum: 0
                      type: integer
                    dryRun:
                      description: Lists expired backups in the status without deleting them.
                      type: boolean
                history:
                  description: How many finished Backup objects to keep. This does not affect stored backups.
                  type: object
                  properties:
                    successful:
                      description: Completed Backups. Defaults to 7.
                      maximum: 1000
                      minimum: 1
                      type: integer
                    failed:
                      description: Failed Backups. Defaults to 3.
                      maximum: 1000
                      minimum: 0
                      type: integer
                concurrency:
                  description: '`Forbid` (default) skips a run while the previous one is active.'
                  enum:
                    - Forbid
                    - Allow
                  type: string
                startingDeadlineSeconds:
                  description: A run that is later than this is skipped. Defaults to half the time until the next run.
                  maximum: 86400
                  minimum: 10
                  type: integer
                drill:
                  description: Test-restores the newest good backup into a temporary instance. If unset, only the annotation
                    `matriarch.dev/drill` starts a drill.
                  required:
                    - cron
                  type: object
                  x-kubernetes-validations:
                    - fieldPath: .cron
                      message: 'cron does not support ?: write * in its place, and use five fields, such as 0 2 * * *'
                      rule: '!self.cron.contains(''?'')'
                    - fieldPath: .cron
                      message: cron must be @hourly, @daily, @weekly, @monthly, @yearly, or five fields of crontab syntax
                        (minute, hour, day of the month, month, day of the week), such as 0 2 * * *
                      rule: self.cron.contains('?') || self.cron.lowerAscii().matches('^@(hourly|daily|midnight|weekly|monthly|yearly|annually)$')
                        || self.cron.matches(r'^[0-9*,/-]+[ \t]+[0-9*,/-]+[ \t]+[0-9*,/LWlw-]+[ \t]+[0-9A-Za-z*,/-]+[ \t]+[0-9A-Za-z*,/#-]+$')
                    - fieldPath: .cron
                      message: 'cron never fires, because none of its months has such a day: choose a day that exists, or
                        L for the last of each month'
                      rule: '!self.cron.lowerAscii().matches(''^[^ ]+[ ]+[^ ]+[ ]+((30|31)([,-](30|31))*[ ]+(0?2|feb)|31[
                        ]+(0?[2469]|11|feb|apr|jun|sep|nov)([,](0?[2469]|11|feb|apr|jun|sep|nov))*)[ ]+[*]$'')'
                    - fieldPath: .maxRate
                      message: 'maxRate is in bytes per second and must be at least 1Mi, such as 20Mi: at a lower rate, one
                        GiB takes over 15 minutes'
                      rule: '!has(self.maxRate) || !self.maxRate.matches(r''^(\d+(\.\d+)?|\.\d+)([eE][-+]?\d{1,2}|m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$'')
                        || quantity(self.maxRate).compareTo(quantity(''1Mi'')) >= 0'
                  properties:
                    cron:
                      description: Cron expression in the schedule's time zone, such as `0 5 * * 0` (Sundays, 05:00).
                      maxLength: 120
                      minLength: 1
                      type: string
                    queries:
                      description: Queries to run in addition to pg_amcheck.
                      maxItems: 16
                      type: array
                      x-kubernetes-list-map-keys:
                        - name
                      x-kubernetes-list-type: map
                      items:
                        description: A query that checks the restored data. It runs read-only, as a role that can read all
                          data.
                        required:
                          - name
                          - sql
                        type: object
                        properties:
                          name:
                            description: Name used in failure messages.
                            maxLength: 63
                            minLength: 1
                            pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                            type: string
                          sql:
                            description: One statement, with qualified names, such as `SELECT count(*) > 0 FROM shop.orders`.
                            maxLength: 2000
                            minLength: 1
                            type: string
                          database:
                            description: Defaults to the cluster's `spec.bootstrap.database`.
                            maxLength: 63
                            minLength: 1
                            type: string
                          expect:
                            description: Expected single value, as text. If unset, the query must succeed, and a single boolean
                              column must have at least one row and be true in all.
                            maxLength: 256
                            type: string
                          timeoutSeconds:
                            description: Defaults to 60.
                            maximum: 3600
                            minimum: 1
                            type: integer
                    amcheck:
                      description: '`structure` (default) checks all tables and indexes. `heapallindexed` also checks that
                        every row is indexed.'
                      enum:
                        - structure
                        - heapallindexed
                      type: string
                    timeoutSeconds:
                      description: Time after which a drill fails. By default, it fails after four hours without progress.
                      maximum: 604800
                      minimum: 60
                      type: integer
                    maxRate:
                      description: As in a Restore. Unlimited by default. Throttling counts toward `rtoSeconds` and `timeoutSeconds`.
                      maxLength: 32
                      minLength: 1
                      type: string
                      x-kubernetes-validations:
                        - message: must be a size such as 10Gi or 500Mi, without a space or a final B
                          rule: self.matches(r'^(\d+(\.\d+)?|\.\d+)([eE][-+]?\d{1,2}|m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$')
                    resources:
                      description: Compute resources of the drill's container.
                      type: object
                      properties:
                        requests:
                          description: 'Defaults to `cpu: 100m` and `memory: 512Mi`.'
                          maxProperties: 16
                          type: object
                          additionalProperties:
                            allOf:
                              - anyOf:
                                  - enum:
                                      - a quantity such as 500m, 2 or 4Gi; quote a fraction, as in '0.5'
                                  - multipleOf: 1
                            maxLength: 32
                            x-kubernetes-int-or-string: true
                        limits:
                          description: Memory defaults to 1Gi, or to the cluster's `spec.backup.jobMemory` if larger.
                          maxProperties: 16
                          type: object
                          additionalProperties:
                            allOf:
                              - anyOf:
                                  - enum:
                                      - a quantity such as 500m, 2 or 4Gi; quote a fraction, as in '0.5'
                                  - multipleOf: 1
                            maxLength: 32
                            x-kubernetes-int-or-string: true
                    storage:
                      description: Ephemeral volume of the drill's instance.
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
            status:
              description: Observed state of the schedule.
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
                since:
                  description: When `cron` or `timeZone` last changed. Earlier runs are neither started nor counted as missed.
                  format: date-time
                  type: string
                timing:
                  description: The cron expression and time zone in effect.
                  maxLength: 256
                  type: string
                nextRun:
                  format: date-time
                  type: string
                lastRun:
                  description: Scheduled time of the last backup that started.
                  format: date-time
                  type: string
                lastBackup:
                  type: string
                lastSuccess:
                  format: date-time
                  type: string
                lastFailure:
                  format: date-time
                  type: string
                active:
                  description: Running Backups.
                  maxItems: 100
                  type: array
                  x-kubernetes-list-type: atomic
                  items:
                    type: string
                retention:
                  description: Result of the last retention run.
                  type: object
                  properties:
                    after:
                      description: The Backup that triggered the run.
                      type: string
                    finishedAt:
                      format: date-time
                      type: string
                    kept:
                      type: integer
                    deleted:
                      type: integer
                    frozen:
                      description: Why deletion is on hold, if it is.
                      maxLength: 1024
                      type: string
                    frozenReason:
                      description: '`DrillFailed` while a failed drill keeps retention on hold.'
                      maxLength: 64
                      type: string
                    expiring:
                      description: Up to 20 backups due for deletion, soonest first.
                      maxItems: 20
                      type: array
                      x-kubernetes-list-type: atomic
                      items:
                        description: A backup that no retention rule keeps.
                        required:
                          - backup
                          - after
                        type: object
                        properties:
                          backup:
                            description: Its name in the store.
                            maxLength: 256
                            type: string
                          after:
                            description: Earliest time of deletion, unless `dryRun` is set.
                            format: date-time
                            type: string
                    expiringTotal:
                      type: integer
                drill:
                  description: State of the drill schedule.
                  type: object
                  properties:
                    since:
                      description: Drills due before this are skipped.
                      format: date-time
                      type: string
                    timing:
                      description: The cron expression and time zone in effect.
                      maxLength: 256
                      type: string
                    nextRun:
                      format: date-time
                      type: string
                    lastRun:
                      description: Scheduled time of the last drill that started.
                      format: date-time
                      type: string
                    handled:
                      description: Last handled value of the annotation `matriarch.dev/drill`.
                      maxLength: 256
                      type: string
                    active:
                      description: The running drill, recorded before its Job is created.
                      required:
                        - backup
                        - job
                        - startedAt
                      type: object
                      properties:
                        backup:
                          description: The Backup being tested.
                          type: string
                        job:
                          type: string
                        jobSeen:
                          type: boolean
                        startedAt:
                          format: date-time
                          type: string
                        scheduledFor:
                          description: Unset for a manual drill.
                          format: date-time
                          type: string
                        archiveBehindSeconds:
                          description: WAL archiving lag at the start; unset if unknown.
                          format: int64
                          type: integer
                lastDrill:
                  description: A finished drill. Durations are in seconds.
                  required:
                    - result
                    - reason
                    - startedAt
                    - finishedAt
                  type: object
                  properties:
                    backup:
                      description: The tested Backup, if any.
                      type: string
                    backupId:
                      type: string
                    result:
                      description: Passed or Failed.
                      maxLength: 16
                      type: string
                    reason:
                      maxLength: 128
                      type: string
                    message:
                      maxLength: 1024
                      type: string
                    startedAt:
                      format: date-time
                      type: string
                    finishedAt:
                      format: date-time
                      type: string
                    scheduledFor:
                      format: date-time
                      type: string
                    downloadSeconds:
                      description: Time to fetch, decrypt and check the backup.
                      type: number
                    replaySeconds:
                      description: Time to replay WAL or load SQL.
                      type: number
                    checkSeconds:
                      description: Time for the comparison, pg_amcheck and the queries.
                      type: number
                    rtoSeconds:
                      description: 'Time until the server accepted writes: `downloadSeconds` + `replaySeconds`.'
                      type: number
                    rpoSeconds:
                      description: 'Upper bound on data loss at the drill''s start: the age of the newest restored transaction,
                        or the archiving lag if smaller.'
                      type: number
                    newestTransactionAt:
                      format: date-time
                      type: string
                    sizeBytes:
                      format: int64
                      type: integer
                    tables:
                      format: int64
                      type: integer
                    queries:
                      type: integer
                    lsn:
                      description: Where replay ended.
                      type: string
                    timeline:
                      format: int64
                      type: integer
                drills:
                  description: The latest drills, newest first.
                  maxItems: 10
                  type: array
                  x-kubernetes-list-type: atomic
                  items:
                    description: A finished drill. Durations are in seconds.
                    required:
                      - result
                      - reason
                      - startedAt
                      - finishedAt
                    type: object
                    properties:
                      backup:
                        description: The tested Backup, if any.
                        type: string
                      backupId:
                        type: string
                      result:
                        description: Passed or Failed.
                        maxLength: 16
                        type: string
                      reason:
                        maxLength: 128
                        type: string
                      message:
                        maxLength: 1024
                        type: string
                      startedAt:
                        format: date-time
                        type: string
                      finishedAt:
                        format: date-time
                        type: string
                      scheduledFor:
                        format: date-time
                        type: string
                      downloadSeconds:
                        description: Time to fetch, decrypt and check the backup.
                        type: number
                      replaySeconds:
                        description: Time to replay WAL or load SQL.
                        type: number
                      checkSeconds:
                        description: Time for the comparison, pg_amcheck and the queries.
                        type: number
                      rtoSeconds:
                        description: 'Time until the server accepted writes: `downloadSeconds` + `replaySeconds`.'
                        type: number
                      rpoSeconds:
                        description: 'Upper bound on data loss at the drill''s start: the age of the newest restored transaction,
                          or the archiving lag if smaller.'
                        type: number
                      newestTransactionAt:
                        format: date-time
                        type: string
                      sizeBytes:
                        format: int64
                        type: integer
                      tables:
                        format: int64
                        type: integer
                      queries:
                        type: integer
                      lsn:
                        description: Where replay ended.
                        type: string
                      timeline:
                        format: int64
                        type: integer
              default:
                observedGeneration: -1
      subresources:
        status: {}
{{- end }}
