# Generated from operator/matriarch/api/backup/schedule.py by `make generate`. Change it there.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: backupschedules.matriarch.dev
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
          description: Backs a DatabaseCluster up by the clock and removes what is no longer wanted.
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
              description: When to back up, what, and what to keep.
              required:
                - cluster
                - cron
              type: object
              x-kubernetes-validations:
                - fieldPath: .cron
                  message: cron needs five fields (minute, hour, day of the month, month, day of the week), such as 0 2 *
                    * *
                  rule: self.cron.matches(r'^[0-9*,/-]+[ \t]+[0-9*,/-]+[ \t]+[0-9*,/LWlw-]+[ \t]+[0-9A-Za-z*,/-]+[ \t]+[0-9A-Za-z*,/#-]+$')
                - fieldPath: .cron
                  message: 'cron never fires, because none of its months has such a day: choose a day that exists, or L for
                    the last of each month'
                  rule: '!self.cron.lowerAscii().matches(''^[^ ]+[ ]+[^ ]+[ ]+((30|31)([,-](30|31))*[ ]+(0?2|feb)|31[ ]+(0?[2469]|11|feb|apr|jun|sep|nov)([,](0?[2469]|11|feb|apr|jun|sep|nov))*)[
                    ]+[*]$'')'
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
                cron:
                  description: 'Five fields: minute, hour, day of the month, month, day of the week, such as `0 2 * * *`.'
                  maxLength: 120
                  minLength: 1
                  type: string
                timeZone:
                  description: A name such as `Europe/Berlin`; `UTC` if absent.
                  maxLength: 64
                  minLength: 1
                  pattern: ^[A-Za-z][A-Za-z0-9_+-]*(/[A-Za-z0-9_+-]+)*$
                  type: string
                suspend:
                  description: True starts no more backups; running ones go on.
                  type: boolean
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
                  description: Of physical backups only what changed since the one before; `{}` for the defaults. Full ones
                    if absent.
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
                  description: Bytes a second that a backup reads of the database at most, before compression, such as `20Mi`;
                    not limited if absent. Drills have a limit of their own.
                  maxLength: 32
                  minLength: 1
                  pattern: ^(\d+(\.\d+)?|\.\d+)([eE][-+]?\d{1,2}|m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$
                  type: string
                retention:
                  description: 30 days if absent.
                  type: object
                  properties:
                    days:
                      description: Keeps what is at most this old, and the newest good one of each of the latest 3 days that
                        have one (fewer if this is less), however old; 30 if no rule is set.
                      maximum: 36500
                      minimum: 1
                      type: integer
                    count:
                      description: Keeps the newest so many good ones.
                      maximum: 10000
                      minimum: 1
                      type: integer
                    daily:
                      description: Keeps the newest good one of each of the latest so many days that have one, in UTC.
                      maximum: 3660
                      minimum: 1
                      type: integer
                    weekly:
                      description: The same by ISO weeks.
                      maximum: 1040
                      minimum: 1
                      type: integer
                    monthly:
                      description: The same by months.
                      maximum: 1200
                      minimum: 1
                      type: integer
                    yearly:
                      description: The same by years.
                      maximum: 100
                      minimum: 1
                      type: integer
                    graceHours:
                      description: 'A backup that no rule keeps any more is announced in the status, and deleted by the first
                        pass so long after; 0 if absent: by the pass that finds it.'
                      maximum: 8760
                      minimum: 0
                      type: integer
                    dryRun:
                      description: True deletes nothing; the status says what would go.
                      type: boolean
                history:
                  description: How many finished Backup objects stay in Kubernetes. What lies in the store is retention's
                    business.
                  type: object
                  properties:
                    successful:
                      description: Complete ones; 7 if absent.
                      maximum: 1000
                      minimum: 1
                      type: integer
                    failed:
                      description: Failed ones; 3 if absent.
                      maximum: 1000
                      minimum: 0
                      type: integer
                concurrency:
                  description: '`Forbid` (if absent) skips a run while the one before is still at work.'
                  enum:
                    - Forbid
                    - Allow
                  type: string
                startingDeadlineSeconds:
                  description: A run that could not start in time is skipped after this long; if absent, after half of the
                    time to the next.
                  maximum: 86400
                  minimum: 10
                  type: integer
                drill:
                  description: Restores the newest good backup into a throwaway instance; if absent, only when the annotation
                    `matriarch.dev/drill` asks for it.
                  required:
                    - cron
                  type: object
                  x-kubernetes-validations:
                    - fieldPath: .cron
                      message: cron needs five fields (minute, hour, day of the month, month, day of the week), such as 0
                        2 * * *
                      rule: self.cron.matches(r'^[0-9*,/-]+[ \t]+[0-9*,/-]+[ \t]+[0-9*,/LWlw-]+[ \t]+[0-9A-Za-z*,/-]+[ \t]+[0-9A-Za-z*,/#-]+$')
                    - fieldPath: .cron
                      message: 'cron never fires, because none of its months has such a day: choose a day that exists, or
                        L for the last of each month'
                      rule: '!self.cron.lowerAscii().matches(''^[^ ]+[ ]+[^ ]+[ ]+((30|31)([,-](30|31))*[ ]+(0?2|feb)|31[
                        ]+(0?[2469]|11|feb|apr|jun|sep|nov)([,](0?[2469]|11|feb|apr|jun|sep|nov))*)[ ]+[*]$'')'
                    - fieldPath: .maxRate
                      message: 'maxRate is in bytes a second and at least 1Mi, such as 20Mi: with less, a GiB takes longer
                        than a quarter of an hour'
                      rule: '!has(self.maxRate) || quantity(self.maxRate).compareTo(quantity(''1Mi'')) >= 0'
                  properties:
                    cron:
                      description: Five fields, in the schedule's time zone, such as `0 5 * * 0` for every Sunday at five.
                      maxLength: 120
                      minLength: 1
                      type: string
                    queries:
                      description: What to ask; pg_amcheck runs in any case.
                      maxItems: 16
                      type: array
                      x-kubernetes-list-map-keys:
                        - name
                      x-kubernetes-list-type: map
                      items:
                        description: 'A question whose answer shows that the right data came back: read-only, as a role that
                          reads everything.'
                        required:
                          - name
                          - sql
                        type: object
                        properties:
                          name:
                            description: What a failure calls it.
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
                            description: The application's database (`spec.bootstrap.database` of the cluster) if absent.
                            maxLength: 63
                            minLength: 1
                            type: string
                          expect:
                            description: The one value that comes back, as text. If absent, the statement must not fail, and
                              when it gives one column of booleans, there must be rows, and all of them true.
                            maxLength: 256
                            type: string
                          timeoutSeconds:
                            description: 60 if absent.
                            maximum: 3600
                            minimum: 1
                            type: integer
                    amcheck:
                      description: '`structure` (if absent) of every table and index; `heapallindexed` also looks up every
                        row in every index.'
                      enum:
                        - structure
                        - heapallindexed
                      type: string
                    timeoutSeconds:
                      description: A drill that takes longer has failed; 14400 (4 h) if absent.
                      maximum: 604800
                      minimum: 60
                      type: integer
                    maxRate:
                      description: As in a Restore; not limited if absent. The time that it costs is in `rtoSeconds` and in
                        `timeoutSeconds`.
                      maxLength: 32
                      minLength: 1
                      pattern: ^(\d+(\.\d+)?|\.\d+)([eE][-+]?\d{1,2}|m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$
                      type: string
                    resources:
                      description: What the drill's container asks for, as in a Pod.
                      type: object
                      properties:
                        requests:
                          description: '`cpu: 100m` and `memory: 512Mi` if absent.'
                          maxProperties: 16
                          type: object
                          additionalProperties:
                            maxLength: 32
                            x-kubernetes-int-or-string: true
                        limits:
                          description: '`memory: 1Gi` if absent, or the cluster''s `spec.backup.jobMemory` where that is more.'
                          maxProperties: 16
                          type: object
                          additionalProperties:
                            maxLength: 32
                            x-kubernetes-int-or-string: true
                    storage:
                      description: The volume of the throwaway instance, which goes with it.
                      type: object
                      properties:
                        size:
                          description: If absent, twice a physical backup or four times a logical one, and 2Gi for WAL.
                          maxLength: 32
                          minLength: 1
                          pattern: ^(\d+(\.\d+)?|\.\d+)([eE][-+]?\d{1,2}|m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$
                          type: string
                        storageClassName:
                          description: A volume of this class is made for each drill; if absent, the node's own disk is used
                            (an emptyDir).
                          maxLength: 253
                          minLength: 1
                          pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
                          type: string
            status:
              description: The schedule as it was last seen.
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
                since:
                  description: When the cron line or the time zone was last changed; what was due before is neither made up
                    for nor missed.
                  format: date-time
                  type: string
                timing:
                  description: The cron line and the time zone that count since.
                  maxLength: 256
                  type: string
                nextRun:
                  format: date-time
                  type: string
                lastRun:
                  description: The latest time that a backup was due and started.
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
                  description: Backups at work.
                  maxItems: 100
                  type: array
                  x-kubernetes-list-type: atomic
                  items:
                    type: string
                retention:
                  description: What the latest pass of retention did.
                  type: object
                  properties:
                    after:
                      description: The Backup that it ran after.
                      type: string
                    finishedAt:
                      format: date-time
                      type: string
                    kept:
                      type: integer
                    deleted:
                      type: integer
                    frozen:
                      description: Why nothing may be deleted now; absent when all is well.
                      maxLength: 1024
                      type: string
                    frozenReason:
                      description: '`DrillFailed` while a failed drill keeps retention on hold; otherwise absent.'
                      maxLength: 64
                      type: string
                    expiring:
                      description: What goes next, soonest first, 20 at most.
                      maxItems: 20
                      type: array
                      x-kubernetes-list-type: atomic
                      items:
                        description: A backup that no rule keeps any more.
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
                            description: The first pass from then on deletes it; in a dry run it would.
                            format: date-time
                            type: string
                    expiringTotal:
                      type: integer
                drill:
                  description: When drills are made.
                  type: object
                  properties:
                    since:
                      description: Times before this are not made up for.
                      format: date-time
                      type: string
                    timing:
                      description: The cron line and the time zone that count since.
                      maxLength: 256
                      type: string
                    nextRun:
                      format: date-time
                      type: string
                    lastRun:
                      description: The latest scheduled time that a drill was begun for.
                      format: date-time
                      type: string
                    handled:
                      description: Value of the annotation `matriarch.dev/drill` that was carried out last.
                      maxLength: 256
                      type: string
                    active:
                      description: The drill at work. It is written down before its Job exists.
                      required:
                        - backup
                        - job
                        - startedAt
                      type: object
                      properties:
                        backup:
                          description: The Backup.
                          type: string
                        job:
                          type: string
                        jobSeen:
                          type: boolean
                        startedAt:
                          format: date-time
                          type: string
                        scheduledFor:
                          description: Absent when it was asked for.
                          format: date-time
                          type: string
                        archiveBehindSeconds:
                          description: How long WAL waited for the store when it began; absent when nothing reliable was known.
                          format: int64
                          type: integer
                lastDrill:
                  description: One drill that is over. Durations are in seconds.
                  required:
                    - result
                    - reason
                    - startedAt
                    - finishedAt
                  type: object
                  properties:
                    backup:
                      description: The Backup; absent when there was none.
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
                      description: To fetch, decrypt and check the backup.
                      type: number
                    replaySeconds:
                      description: To replay WAL, or to load SQL.
                      type: number
                    checkSeconds:
                      description: For the comparison, pg_amcheck and the queries.
                      type: number
                    rtoSeconds:
                      description: 'From nothing to a server that takes writes: `downloadSeconds` and `replaySeconds`.'
                      type: number
                    rpoSeconds:
                      description: 'At most so much was missing: the age of the newest transaction that came back when the
                        drill began, or, when that is less, how far the WAL archive was behind.'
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
                    description: One drill that is over. Durations are in seconds.
                    required:
                      - result
                      - reason
                      - startedAt
                      - finishedAt
                    type: object
                    properties:
                      backup:
                        description: The Backup; absent when there was none.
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
                        description: To fetch, decrypt and check the backup.
                        type: number
                      replaySeconds:
                        description: To replay WAL, or to load SQL.
                        type: number
                      checkSeconds:
                        description: For the comparison, pg_amcheck and the queries.
                        type: number
                      rtoSeconds:
                        description: 'From nothing to a server that takes writes: `downloadSeconds` and `replaySeconds`.'
                        type: number
                      rpoSeconds:
                        description: 'At most so much was missing: the age of the newest transaction that came back when the
                          drill began, or, when that is less, how far the WAL archive was behind.'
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
