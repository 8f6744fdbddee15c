# Generated from operator/matriarch/api/migration.py by `make generate`. Change it there.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: migrations.matriarch.dev
spec:
  group: matriarch.dev
  names:
    kind: Migration
    listKind: MigrationList
    plural: migrations
    singular: migration
    shortNames:
      - mig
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
        - name: Applied
          type: integer
          jsonPath: .status.history.appliedCount
        - name: Pending
          type: integer
          jsonPath: .status.history.pendingCount
        - name: Age
          type: date
          jsonPath: .metadata.creationTimestamp
        - name: Database
          type: string
          jsonPath: .spec.database
          priority: 1
        - name: Latest
          type: string
          jsonPath: .status.history.latest
          priority: 1
        - name: Backup
          type: string
          jsonPath: .status.backup
          priority: 1
        - name: Message
          type: string
          jsonPath: .status.conditions[?(@.type=='Ready')].message
          priority: 1
      schema:
        openAPIV3Schema:
          type: object
          description: The schema migrations of one application.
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
              description: What to deploy, and the safeguards.
              required:
                - cluster
                - source
              type: object
              x-kubernetes-validations:
                - fieldPath: .cluster
                  message: 'cluster cannot change: create another Migration for the other cluster'
                  rule: self.cluster == oldSelf.cluster
                - fieldPath: .database
                  message: 'database cannot change: create another Migration for the other database'
                  rule: has(self.database) == has(oldSelf.database) && (!has(self.database) || self.database == oldSelf.database)
                - message: 'tool: command and command belong together: set both or neither'
                  rule: (has(self.tool) && self.tool == 'command') == has(self.command)
                - fieldPath: .source
                  message: 'command runs in source.image and finds its own migrations: set source.image without path'
                  rule: '!has(self.command) || (has(self.source.image) && !has(self.source.image.path))'
                - fieldPath: .env
                  message: 'env applies only to tool: command: remove it'
                  rule: '!has(self.env) || has(self.command)'
                - fieldPath: .onFailure
                  message: 'onFailure: restore needs applicationSelector, because a restore would discard what the running
                    application wrote after the backup'
                  rule: '!has(self.onFailure) || self.onFailure != ''restore'' || has(self.applicationSelector)'
                - fieldPath: .backup
                  message: 'rehearse and onFailure: restore need the backup: remove backup.enabled'
                  rule: '!has(self.backup) || !has(self.backup.enabled) || self.backup.enabled || !((has(self.rehearse) &&
                    self.rehearse) || (has(self.onFailure) && self.onFailure == ''restore''))'
              properties:
                cluster:
                  description: The DatabaseCluster, in the same namespace.
                  maxLength: 40
                  minLength: 1
                  pattern: ^[a-z]([-a-z0-9]*[a-z0-9])?$
                  type: string
                database:
                  description: The name in PostgreSQL of a database that a Database resource declares. Migrations run in it
                    as its owner. Defaults to the cluster's application database. Immutable.
                  maxLength: 63
                  minLength: 1
                  type: string
                source:
                  description: Where the migrations come from. Set exactly one of `image` and `configMap`.
                  type: object
                  x-kubernetes-validations:
                    - message: set exactly one of image and configMap
                      rule: has(self.image) != has(self.configMap)
                  properties:
                    image:
                      description: An image that contains the migrations, usually the application's own. It needs `sh` and
                        `cp`.
                      required:
                        - name
                      type: object
                      properties:
                        name:
                          description: 'The image. Use a new tag or digest for each release: pushing to the same tag starts
                            no run.'
                          maxLength: 512
                          minLength: 1
                          pattern: ^\S+$
                          type: string
                        path:
                          description: The migrations folder, absolute or relative to the image's working directory. Defaults
                            to `prisma/migrations`.
                          maxLength: 1024
                          minLength: 1
                          type: string
                        pullSecrets:
                          description: Image pull Secrets, in addition to the cluster's.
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
                    configMap:
                      description: A ConfigMap with one key per migration, such as `20250709035454_init.sql`.
                      required:
                        - name
                      type: object
                      properties:
                        name:
                          description: Name of the ConfigMap, in the same namespace.
                          maxLength: 253
                          minLength: 1
                          pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
                          type: string
                tool:
                  description: '`prisma` (default) runs Prisma migrations without Node.js, `sql` runs numbered files and the
                    folders of tools such as Drizzle, goose and Flyway, and `command` runs the image''s own tool.'
                  enum:
                    - prisma
                    - sql
                    - command
                  type: string
                command:
                  description: 'For `tool: command`, such as `[alembic, upgrade, head]`. It finds the database in DATABASE_URL.'
                  maxItems: 64
                  minItems: 1
                  type: array
                  x-kubernetes-list-type: atomic
                  items:
                    maxLength: 4096
                    type: string
                env:
                  description: Further environment variables for `command`.
                  maxItems: 64
                  type: array
                  x-kubernetes-list-map-keys:
                    - name
                  x-kubernetes-list-type: map
                  items:
                    description: An environment variable of `command`.
                    required:
                      - name
                    type: object
                    properties:
                      name:
                        description: Name of the variable.
                        maxLength: 253
                        minLength: 1
                        pattern: ^[A-Za-z_][A-Za-z0-9_]*$
                        type: string
                      value:
                        description: The value. Together with `secretKeyRef`, it is used only in the rehearsal.
                        maxLength: 4096
                        type: string
                      secretKeyRef:
                        description: The value for the deploy. A rehearsal never receives it.
                        required:
                          - name
                          - key
                        type: object
                        properties:
                          name:
                            description: Name of the Secret.
                            maxLength: 253
                            minLength: 1
                            pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
                            type: string
                          key:
                            description: The key that holds the value.
                            maxLength: 253
                            minLength: 1
                            pattern: ^[-._a-zA-Z0-9]+$
                            type: string
                placeholders:
                  description: 'Values for Flyway''s placeholders and goose''s `ENVSUB`, with `tool: sql`. They are not secret.'
                  maxProperties: 64
                  type: object
                  additionalProperties:
                    maxLength: 4096
                    type: string
                databaseSchema:
                  description: The PostgreSQL schema, like Prisma's `?schema=`. Defaults to `public`.
                  maxLength: 63
                  minLength: 1
                  type: string
                rehearse:
                  description: Whether to run the pending migrations first on a copy restored from a backup. By default they
                    are rehearsed unless they only add to the schema, the database is empty, or the cluster is multi-primary
                    or sharded.
                  type: boolean
                rehearsal:
                  description: Resources of the temporary copy on which migrations are rehearsed.
                  type: object
                  properties:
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
                allowDestructive:
                  description: 'The losses to allow: `NAME:table`, `NAME:table.column`, or `NAME` for all of that migration.
                    For `tool: command`, NAME is the image. A file can instead allow its own loss, with the comment `-- matriarch:
                    allow-destructive table.column`.'
                  maxItems: 200
                  type: array
                  x-kubernetes-list-type: atomic
                  items:
                    maxLength: 255
                    minLength: 1
                    type: string
                allowMissing:
                  description: Deploys although the source lacks migrations that are applied, as after squashing them. Defaults
                    to false.
                  type: boolean
                onFailure:
                  description: '`keep` (default) leaves a failed deploy as it is. `restore` returns the database to the backup.'
                  enum:
                    - keep
                    - restore
                  type: string
                applicationSelector:
                  description: Deployments and StatefulSets to keep stopped from before the backup until the run ends.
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
                backup:
                  description: The backup that is taken before each deploy.
                  type: object
                  properties:
                    store:
                      description: A store in the cluster's `spec.backup.stores`. Defaults to the first.
                      maxLength: 40
                      minLength: 1
                      pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                      type: string
                    method:
                      description: '`logical` (default) dumps all rows. `physical` copies the pages that changed since the
                        last physical backup, and suits large databases. Its rollback restores the whole cluster.'
                      enum:
                        - logical
                        - physical
                      type: string
                    enabled:
                      description: Set to false to deploy without a backup, as in development. Defaults to true.
                      type: boolean
                lockTimeoutSeconds:
                  description: How long a statement may wait for a lock. Defaults to 10.
                  maximum: 86400
                  minimum: 1
                  type: integer
                statementTimeoutSeconds:
                  description: How long one statement may run. Defaults to 3600.
                  maximum: 86400
                  minimum: 1
                  type: integer
            status:
              description: Observed state of the migrations.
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
                run:
                  description: The operator's record of the current or latest run.
                  required:
                    - number
                    - revision
                    - startedAt
                  type: object
                  properties:
                    number:
                      type: integer
                    revision:
                      description: A hash of the inputs. A run starts when it changes.
                      type: string
                    startedAt:
                      format: date-time
                      type: string
                    finishedAt:
                      format: date-time
                      type: string
                    step:
                      description: The current step; unset once the run has finished.
                      type: string
                    stepStartedAt:
                      format: date-time
                      type: string
                    created:
                      description: The step's Job or Restore has been seen.
                      type: boolean
                    checkOnly:
                      description: The run follows a Restore, and deploys nothing.
                      type: boolean
                    harmless:
                      description: The check found that the pending migrations cannot change an existing value or rule.
                      type: boolean
                    resolve:
                      description: The value of the annotation `matriarch.dev/resolve` that this run carries out.
                      type: string
                    selector:
                      description: The labels of the application that this run stops.
                      maxProperties: 16
                      type: object
                      additionalProperties:
                        type: string
                    earlyBackups:
                      description: The number of backups that the run has begun before it stops the application.
                      type: integer
                    mayRestore:
                      description: A failed deploy is followed by a Restore. Cleared if the application is started early.
                      type: boolean
                    restored:
                      type: boolean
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
                steps:
                  maxItems: 16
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
                job:
                  description: The newest Job. Its log has the full report.
                  type: string
                backup:
                  description: The Backup taken before the deploy, and after the application stopped.
                  type: string
                restore:
                  description: The Restore that followed a failed deploy.
                  type: string
                sourceDigest:
                  description: A hash of the migration files that were checked. Only these are rehearsed and deployed.
                  type: string
                history:
                  description: The database's history compared with the source. Long lists are cut; the Job's log has them
                    in full.
                  type: object
                  properties:
                    appliedCount:
                      type: integer
                    latest:
                      description: The newest applied migration.
                      type: string
                    pendingCount:
                      type: integer
                    pending:
                      maxItems: 100
                      type: array
                      x-kubernetes-list-type: atomic
                      items:
                        type: string
                    failed:
                      description: Migrations that started and did not finish. They block every deploy until they are resolved.
                      maxItems: 100
                      type: array
                      x-kubernetes-list-type: atomic
                      items:
                        type: string
                    rolledBack:
                      description: Those of `failed` that left nothing behind. Correcting or removing such a file resolves
                        it.
                      maxItems: 100
                      type: array
                      x-kubernetes-list-type: atomic
                      items:
                        type: string
                    changed:
                      description: Applied migrations whose file has been edited since.
                      maxItems: 100
                      type: array
                      x-kubernetes-list-type: atomic
                      items:
                        type: string
                    missing:
                      description: Applied migrations that the source lacks.
                      maxItems: 100
                      type: array
                      x-kubernetes-list-type: atomic
                      items:
                        type: string
                    outOfOrder:
                      description: Pending migrations that sort before an applied one.
                      maxItems: 100
                      type: array
                      x-kubernetes-list-type: atomic
                      items:
                        type: string
                    warnings:
                      description: Warnings, such as files that are not run, or a table that the deploy emptied. The Job's
                        log has all of them.
                      maxItems: 100
                      type: array
                      x-kubernetes-list-type: atomic
                      items:
                        type: string
                findings:
                  maxItems: 100
                  type: array
                  x-kubernetes-list-type: atomic
                  items:
                    description: A pending statement that deletes data, blocks a table or may fail.
                    required:
                      - migration
                      - kind
                      - message
                    type: object
                    properties:
                      migration:
                        type: string
                      kind:
                        description: '`Destructive`, `Locking`, `MayFail`, `NotAtomic` if a failure can leave the migration
                          partly applied, or `SearchIndex` if it stops one or makes it inexact.'
                        type: string
                      message:
                        type: string
                rehearsal:
                  description: The rehearsed migrations. Of many, those that lost data and the slowest are listed.
                  maxItems: 100
                  type: array
                  x-kubernetes-list-type: atomic
                  items:
                    description: What one migration did.
                    required:
                      - name
                      - milliseconds
                    type: object
                    properties:
                      name:
                        type: string
                      milliseconds:
                        format: int64
                        type: integer
                      lock:
                        description: The strongest lock held on an existing table, and that table. Measured in rehearsals.
                        type: string
                      lost:
                        description: The tables, columns, rows, values, constraints, triggers and counters that were lost.
                          Measured in rehearsals.
                        maxItems: 100
                        type: array
                        x-kubernetes-list-type: atomic
                        items:
                          type: string
                      changed:
                        description: The number of other existing rows whose values changed, with their table and columns.
                          Measured in rehearsals.
                        maxItems: 100
                        type: array
                        x-kubernetes-list-type: atomic
                        items:
                          type: string
                      notCompared:
                        description: The tables that the rehearsal could not read.
                        maxItems: 100
                        type: array
                        x-kubernetes-list-type: atomic
                        items:
                          type: string
                verifiedLossless:
                  description: The objects that the deploy may drop, because the rehearsal found that no data is lost with
                    them.
                  maxItems: 1000
                  type: array
                  x-kubernetes-list-type: atomic
                  items:
                    type: string
                deployed:
                  description: The migrations that the run applied. Of many, the newest are listed.
                  maxItems: 100
                  type: array
                  x-kubernetes-list-type: atomic
                  items:
                    description: What one migration did.
                    required:
                      - name
                      - milliseconds
                    type: object
                    properties:
                      name:
                        type: string
                      milliseconds:
                        format: int64
                        type: integer
                      lock:
                        description: The strongest lock held on an existing table, and that table. Measured in rehearsals.
                        type: string
                      lost:
                        description: The tables, columns, rows, values, constraints, triggers and counters that were lost.
                          Measured in rehearsals.
                        maxItems: 100
                        type: array
                        x-kubernetes-list-type: atomic
                        items:
                          type: string
                      changed:
                        description: The number of other existing rows whose values changed, with their table and columns.
                          Measured in rehearsals.
                        maxItems: 100
                        type: array
                        x-kubernetes-list-type: atomic
                        items:
                          type: string
                      notCompared:
                        description: The tables that the rehearsal could not read.
                        maxItems: 100
                        type: array
                        x-kubernetes-list-type: atomic
                        items:
                          type: string
                deployHistory:
                  description: The latest entries of `deployed` from all runs, newest first. A restore does not remove any.
                  maxItems: 50
                  type: array
                  x-kubernetes-list-type: atomic
                  items:
                    description: A migration that a run applied.
                    required:
                      - name
                      - run
                    type: object
                    properties:
                      name:
                        description: 'For `tool: command`, the image.'
                        type: string
                      run:
                        description: The number of the run.
                        type: integer
                      deployedAt:
                        description: When the run began its deploy.
                        format: date-time
                        type: string
                      backup:
                        description: The Backup taken before that deploy. Retention may have deleted it since.
                        type: string
                invalidIndexes:
                  description: Indexes that an interrupted CREATE INDEX CONCURRENTLY left unusable.
                  maxItems: 100
                  type: array
                  x-kubernetes-list-type: atomic
                  items:
                    type: string
                resolved:
                  description: The value of `matriarch.dev/resolve` that was carried out last.
                  type: string
              default:
                observedGeneration: -1
      subresources:
        status: {}
