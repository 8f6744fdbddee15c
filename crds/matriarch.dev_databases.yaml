# Generated from operator/matriarch/api/database.py by `make generate`. Change it there.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: databases.matriarch.dev
spec:
  group: matriarch.dev
  names:
    kind: Database
    listKind: DatabaseList
    plural: databases
    singular: database
    shortNames:
      - mdb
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
        - name: Database
          type: string
          jsonPath: .status.name
        - name: Owner
          type: string
          jsonPath: .status.owner
        - name: Ready
          type: string
          jsonPath: .status.conditions[?(@.type=='Ready')].status
        - name: Status
          type: string
          jsonPath: .status.conditions[?(@.type=='Ready')].reason
        - name: Age
          type: date
          jsonPath: .metadata.creationTimestamp
        - name: Drift
          type: date
          jsonPath: .status.drift.correctedAt
          priority: 1
        - name: Message
          type: string
          jsonPath: .status.conditions[?(@.type=='Ready')].message
          priority: 1
      schema:
        openAPIV3Schema:
          type: object
          description: A database in a PostgreSQL cluster.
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
              description: The desired state of the database.
              required:
                - cluster
              type: object
              x-kubernetes-validations:
                - fieldPath: .cluster
                  message: 'cluster cannot change: create another Database for the other cluster'
                  rule: self.cluster == oldSelf.cluster
                - fieldPath: .name
                  message: 'name cannot change: create another Database for the other name'
                  rule: has(self.name) == has(oldSelf.name) && (!has(self.name) || self.name == oldSelf.name)
                - fieldPath: .localeProvider
                  message: 'localeProvider needs a locale: set locale too'
                  rule: '!has(self.localeProvider) || has(self.locale)'
              properties:
                cluster:
                  description: The DatabaseCluster, in the same namespace. Immutable.
                  maxLength: 40
                  minLength: 1
                  pattern: ^[a-z]([-a-z0-9]*[a-z0-9])?$
                  type: string
                name:
                  description: The name in PostgreSQL. An existing database is adopted. Defaults to the resource's name. Immutable.
                  maxLength: 63
                  minLength: 1
                  type: string
                owner:
                  description: A role that is not a superuser. By default, a new database belongs to the owner of the cluster's
                    application database, and an existing one keeps its owner.
                  maxLength: 63
                  minLength: 1
                  type: string
                locale:
                  description: Sort order of a new database, such as `de_DE.UTF-8`, or `de-DE` with ICU. Defaults to the cluster's.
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
                schemas:
                  description: Schemas to create.
                  maxItems: 100
                  type: array
                  x-kubernetes-list-map-keys:
                    - name
                  x-kubernetes-list-type: map
                  items:
                    description: A schema. It is never dropped.
                    required:
                      - name
                    type: object
                    properties:
                      name:
                        description: Name of the schema.
                        maxLength: 63
                        minLength: 1
                        type: string
                      owner:
                        description: By default, a new schema belongs to the database's owner, and an existing one keeps its
                          owner.
                        maxLength: 63
                        minLength: 1
                        type: string
                extensions:
                  description: Extensions to create. One that needs a preloaded library causes a rolling restart.
                  maxItems: 50
                  type: array
                  x-kubernetes-list-map-keys:
                    - name
                  x-kubernetes-list-type: map
                  items:
                    description: An extension of the cluster's image. It is never dropped.
                    required:
                      - name
                    type: object
                    properties:
                      name:
                        description: The name for CREATE EXTENSION, such as `vector`. The extensions that it requires are
                          created too.
                        maxLength: 63
                        minLength: 1
                        type: string
                      version:
                        description: By default, a new extension gets the image's default version, and an existing one is
                          not updated.
                        maxLength: 63
                        minLength: 1
                        type: string
                      schema:
                        description: Where a new extension is created. Defaults to `public`, or to the schema that the extension
                          needs.
                        maxLength: 63
                        minLength: 1
                        type: string
                initSql:
                  description: 'Runs once per database, after the extensions: as the owner, in one transaction, for at most
                    20 seconds.'
                  maxLength: 131072
                  minLength: 1
                  type: string
                rowSecurity:
                  description: Policies by table. They are applied as soon as the table exists.
                  maxItems: 200
                  type: array
                  x-kubernetes-list-map-keys:
                    - table
                  x-kubernetes-list-type: map
                  items:
                    description: The row-level security of one table. It also binds the table's owner.
                    required:
                      - table
                    type: object
                    x-kubernetes-validations:
                      - message: 'without a policy, no role could use the table: add one, or set enabled to false'
                        rule: (has(self.policies) && size(self.policies) > 0) || (has(self.enabled) && !self.enabled)
                    properties:
                      table:
                        description: '`name` in the schema `public`, or `schema.name`, as PostgreSQL spells it and without
                          quotes.'
                        maxLength: 127
                        minLength: 1
                        type: string
                      policies:
                        description: All policies of the table; others are dropped. A role to which none applies sees no rows.
                        maxItems: 16
                        type: array
                        x-kubernetes-list-map-keys:
                          - name
                        x-kubernetes-list-type: map
                        items:
                          description: A policy, as in CREATE POLICY. Its expressions are SQL.
                          required:
                            - name
                          type: object
                          x-kubernetes-validations:
                            - message: 'a policy needs a condition: set using, withCheck or both'
                              rule: has(self.using) || has(self.withCheck)
                          properties:
                            name:
                              description: Name of the policy.
                              maxLength: 63
                              minLength: 1
                              type: string
                            command:
                              description: Defaults to `ALL`.
                              enum:
                                - ALL
                                - SELECT
                                - INSERT
                                - UPDATE
                                - DELETE
                              type: string
                            roles:
                              description: The roles to which it applies. Defaults to all roles.
                              maxItems: 32
                              minItems: 1
                              type: array
                              x-kubernetes-list-type: set
                              items:
                                maxLength: 63
                                minLength: 1
                                type: string
                            using:
                              description: The condition on existing rows.
                              maxLength: 8192
                              minLength: 1
                              type: string
                            withCheck:
                              description: The condition on new rows. Defaults to `using`.
                              maxLength: 8192
                              minLength: 1
                              type: string
                            restrictive:
                              description: A row must pass all restrictive policies and at least one other policy. Defaults
                                to false.
                              type: boolean
                      enabled:
                        description: Set to false to switch row-level security off. A table that is only removed from the
                          list stays protected.
                        type: boolean
                audit:
                  description: Triggers that record changed rows in `audit_log`, and statement logging with pgaudit.
                  type: object
                  properties:
                    tables:
                      description: Each is `name` in the schema `public`, or `schema.name`, as PostgreSQL spells it and without
                        quotes.
                      maxItems: 200
                      type: array
                      x-kubernetes-list-type: set
                      items:
                        maxLength: 127
                        minLength: 1
                        type: string
                    redact:
                      description: Columns of any of these tables whose values the log shows as `[redacted]`.
                      maxItems: 200
                      type: array
                      x-kubernetes-list-type: set
                      items:
                        maxLength: 63
                        minLength: 1
                        type: string
                    retentionDays:
                      description: Older entries are deleted. 0 keeps them forever. Defaults to 365.
                      maximum: 36500
                      minimum: 0
                      type: integer
                    userSetting:
                      description: The session setting that provides `user_id`; if it is empty, the role is logged. Defaults
                        to `app.user_id`.
                      maxLength: 127
                      pattern: ^[A-Za-z_]\w*(\.[A-Za-z_]\w*)+$
                      type: string
                    schema:
                      description: The schema of `audit_log`. The operator creates and owns it. Defaults to `audit`.
                      maxLength: 63
                      minLength: 1
                      type: string
                    pgaudit:
                      description: Classes of statements that pgaudit writes to the server's log. Its first use restarts the
                        cluster.
                      maxItems: 7
                      type: array
                      x-kubernetes-list-type: set
                      items:
                        enum:
                          - read
                          - write
                          - function
                          - role
                          - ddl
                          - misc
                          - all
                        type: string
                deletionPolicy:
                  description: '`Delete` drops the database with this resource, unless it is the cluster''s application database.
                    Defaults to `Retain`.'
                  enum:
                    - Retain
                    - Delete
                  type: string
            status:
              description: Observed state of the database.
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
                name:
                  description: The name in PostgreSQL.
                  type: string
                owner:
                  description: The role that owns the database.
                  type: string
                marked:
                  description: Whether the server has recorded that the database existed, so that it is never replaced by
                    an empty one.
                  type: boolean
                extensions:
                  description: The installed version of each extension.
                  maxProperties: 500
                  type: object
                  additionalProperties:
                    type: string
                appliedGeneration:
                  description: The generation that was last compared with the database.
                  format: int64
                  type: integer
                pending:
                  description: The objects of that generation that are not in place yet.
                  maxItems: 1000
                  type: array
                  x-kubernetes-list-type: atomic
                  items:
                    type: string
                waitingForRestart:
                  description: The extensions that will be installed once the cluster has restarted with their libraries.
                  maxItems: 1000
                  type: array
                  x-kubernetes-list-type: atomic
                  items:
                    type: string
                drift:
                  description: The latest changes that were made outside this resource and then corrected.
                  required:
                    - correctedAt
                    - objects
                    - count
                  type: object
                  properties:
                    correctedAt:
                      format: date-time
                      type: string
                    objects:
                      description: The objects that differed from the spec.
                      maxItems: 1000
                      type: array
                      x-kubernetes-list-type: atomic
                      items:
                        type: string
                    count:
                      description: How often drift has been corrected.
                      format: int64
                      type: integer
              default:
                observedGeneration: -1
      subresources:
        status: {}
