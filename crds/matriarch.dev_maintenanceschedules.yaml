# Generated from operator/matriarch/api/maintenance.py by `make generate`. Change it there.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: maintenanceschedules.matriarch.dev
spec:
  group: matriarch.dev
  names:
    kind: MaintenanceSchedule
    listKind: MaintenanceScheduleList
    plural: maintenanceschedules
    singular: maintenanceschedule
    shortNames:
      - maint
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
        - name: Ready
          type: string
          jsonPath: .status.conditions[?(@.type=='Ready')].status
        - name: Status
          type: string
          jsonPath: .status.conditions[?(@.type=='Ready')].reason
        - name: Result
          type: string
          jsonPath: .status.reports[0].result
        - name: Last run
          type: date
          jsonPath: .status.reports[0].finishedAt
        - name: Next window
          type: string
          jsonPath: .status.nextWindow
          priority: 1
        - name: Age
          type: date
          jsonPath: .metadata.creationTimestamp
        - name: Report
          type: string
          jsonPath: .status.reports[0].configMap
          priority: 1
        - name: Message
          type: string
          jsonPath: .status.conditions[?(@.type=='Ready')].message
          priority: 1
      schema:
        openAPIV3Schema:
          type: object
          description: The daily, weekly, monthly and quarterly maintenance of one cluster.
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
              description: What to maintain, and when.
              required:
                - cluster
              type: object
              x-kubernetes-validations:
                - fieldPath: .cluster
                  message: 'cluster cannot change: create another MaintenanceSchedule for the other cluster'
                  rule: self.cluster == oldSelf.cluster
              properties:
                cluster:
                  description: The DatabaseCluster, in the same namespace. For a multi-primary or sharded cluster, name a
                    member.
                  maxLength: 40
                  minLength: 1
                  pattern: ^[a-z]([-a-z0-9]*[a-z0-9])?$
                  type: string
                window:
                  description: When scheduled maintenance runs. Defaults to every day from 02:00 to 05:00 UTC.
                  type: object
                  properties:
                    start:
                      description: Local time at which the window opens, in quotes. Defaults to `"02:00"`.
                      maxLength: 5
                      type: string
                      x-kubernetes-validations:
                        - message: must be a time of day from 00:00 to 23:59, such as 02:30
                          rule: self.matches(r'^([01]?[0-9]|2[0-3]):[0-5][0-9]$')
                    hours:
                      description: How long it stays open. Defaults to 3.
                      maximum: 24
                      minimum: 1
                      type: integer
                    timeZone:
                      description: An IANA time zone, such as `Europe/Berlin`. Defaults to `UTC`.
                      maxLength: 64
                      minLength: 1
                      type: string
                    days:
                      description: The days on which it opens. Defaults to all.
                      maxItems: 7
                      minItems: 1
                      type: array
                      x-kubernetes-list-type: set
                      items:
                        enum:
                          - Monday
                          - Tuesday
                          - Wednesday
                          - Thursday
                          - Friday
                          - Saturday
                          - Sunday
                        type: string
                cleanup:
                  description: Rows to delete, in this order. The application's privileges, triggers and foreign keys apply,
                    but no policies.
                  maxItems: 50
                  type: array
                  x-kubernetes-list-type: atomic
                  items:
                    description: Deletes the rows whose time in `column` has passed. Rows with NULL are kept.
                    required:
                      - table
                      - column
                    type: object
                    x-kubernetes-validations:
                      - fieldPath: .column
                        message: 'this column is in the past for every row, so all would be deleted: set olderThanDays'
                        rule: has(self.olderThanDays) || !self.column.matches('(?i)creat|insert|updat|modif')
                    properties:
                      table:
                        description: The table's exact name, without quotes.
                        maxLength: 63
                        minLength: 1
                        pattern: ^[^\x00]+$
                        type: string
                      column:
                        description: A column of type timestamp or date, such as Prisma's DateTime, or a Unix time.
                        maxLength: 63
                        minLength: 1
                        pattern: ^[^\x00]+$
                        type: string
                      olderThanDays:
                        description: Keeps rows for this many days after their time. Defaults to 0 if the column's name means
                          expiry. Otherwise the rule fails without it.
                        maximum: 36500
                        minimum: 0
                        type: integer
                      unit:
                        description: The unit of numbers. By default, they are kept and reported unless they can only be milliseconds.
                        enum:
                          - seconds
                          - milliseconds
                          - microseconds
                          - nanoseconds
                          - minutes
                          - hours
                          - days
                          - julian-days
                        type: string
                      timeZone:
                        description: The IANA zone of times without an offset. By default, a row is kept until it has expired
                          in every zone.
                        maxLength: 64
                        minLength: 1
                        type: string
                      task:
                        description: 'The task that applies the rule: `cleanup` (default, daily) or `old-data` (monthly).'
                        enum:
                          - cleanup
                          - old-data
                        type: string
                      schema:
                        description: PostgreSQL only. Defaults to the application's search path.
                        maxLength: 63
                        minLength: 1
                        pattern: ^[^\x00]+$
                        type: string
                      database:
                        description: PostgreSQL only. Defaults to the application's database.
                        maxLength: 63
                        minLength: 1
                        pattern: ^[^\x00]+$
                        type: string
                tasks:
                  description: Tasks that should not run at their default period.
                  maxItems: 32
                  type: array
                  x-kubernetes-list-map-keys:
                    - name
                  x-kubernetes-list-type: map
                  items:
                    description: Changes how often one task runs.
                    required:
                      - name
                      - every
                    type: object
                    properties:
                      name:
                        description: The task.
                        enum:
                          - health
                          - error-log
                          - performance
                          - analyze
                          - cleanup
                          - slow-queries
                          - statistics
                          - security-review
                          - restore-drill
                          - index-review
                          - reindex
                          - integrity
                          - old-data
                          - updates
                          - capacity
                          - security-audit
                          - performance-review
                          - recovery-test
                          - documentation
                        type: string
                      every:
                        description: It runs in the first window of each such period.
                        enum:
                          - daily
                          - weekly
                          - monthly
                          - quarterly
                          - never
                        type: string
                holdRestarts:
                  description: Rolling updates of PostgreSQL wait for the window. Failovers and repairs never wait. Defaults
                    to false.
                  type: boolean
                batchSize:
                  description: Rows that a clean-up deletes per transaction. Defaults to 500.
                  maximum: 100000
                  minimum: 1
                  type: integer
                maxLagSeconds:
                  description: Heavy work pauses while a replica is further behind. Defaults to 10.
                  maximum: 3600
                  minimum: 1
                  type: integer
                keepReports:
                  description: How many reports are kept, in addition to the latest of each task. Defaults to 14.
                  maximum: 100
                  minimum: 1
                  type: integer
                suspend:
                  description: Stops a scheduled run and starts no other. Requested runs still start. Defaults to false.
                  type: boolean
            status:
              description: Observed state of the maintenance.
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
                nextWindow:
                  format: date-time
                  type: string
                lastWindow:
                  description: The date of the last window that had its run.
                  type: string
                runs:
                  description: How many runs have started.
                  type: integer
                handled:
                  description: The last value of the annotation `matriarch.dev/maintain` that started a run.
                  type: string
                active:
                  description: The run that is in progress.
                  required:
                    - number
                    - tasks
                    - startedAt
                    - deadline
                  type: object
                  properties:
                    number:
                      type: integer
                    tasks:
                      maxItems: 64
                      type: array
                      x-kubernetes-list-type: atomic
                      items:
                        type: string
                    startedAt:
                      format: date-time
                      type: string
                    deadline:
                      description: When heavy work stops.
                      format: date-time
                      type: string
                    window:
                      description: The date of the window, for a scheduled run.
                      type: string
                    request:
                      description: The value of the annotation `matriarch.dev/maintain`, for a requested run.
                      type: string
                    dryRun:
                      type: boolean
                    job:
                      description: The Job that works in the database, until it has ended.
                      type: string
                    jobSeen:
                      description: The Job has been created.
                      type: boolean
                    jobFailure:
                      description: Why tasks have no result, if the Job left none.
                      type: string
                    stopped:
                      description: Why the run ends early.
                      type: string
                    progress:
                      description: What the run is doing.
                      type: string
                reports:
                  description: Newest first.
                  maxItems: 200
                  type: array
                  x-kubernetes-list-type: atomic
                  items:
                    description: A finished run.
                    required:
                      - configMap
                      - startedAt
                      - finishedAt
                      - result
                      - summary
                    type: object
                    properties:
                      configMap:
                        description: The ConfigMap with the keys `report.txt` and `report.json`.
                        type: string
                      startedAt:
                        format: date-time
                        type: string
                      finishedAt:
                        format: date-time
                        type: string
                      result:
                        description: '`Clean`, `NeedsAttention`, `Unfinished` or `Failed`.'
                        type: string
                      summary:
                        type: string
                      request:
                        type: string
                      dryRun:
                        type: boolean
                tasks:
                  maxItems: 64
                  type: array
                  x-kubernetes-list-map-keys:
                    - name
                  x-kubernetes-list-type: map
                  items:
                    description: The latest run of one task. Dry runs do not count.
                    required:
                      - name
                      - outcome
                      - configMap
                    type: object
                    properties:
                      name:
                        maxLength: 64
                        type: string
                      outcome:
                        description: '`done`, `skipped`, `unfinished` or `failed`.'
                        type: string
                      findings:
                        description: Its warnings and critical findings.
                        type: integer
                      damage:
                        description: Whether the task `integrity` found damage.
                        type: boolean
                      configMap:
                        description: Its report.
                        type: string
                      completedOn:
                        description: The date of the last window in which it was completed.
                        type: string
              default:
                observedGeneration: -1
      subresources:
        status: {}
