# Generated from operator/matriarch/api/online_import.py by `make generate`. Change it there.
{{- if .Values.crds.enabled }}
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: imports.matriarch.dev
  labels:
    {{- include "matriarch.labels" . | nindent 4 }}
  {{- if .Values.crds.keep }}
  annotations:
    helm.sh/resource-policy: keep
  {{- end }}
spec:
  group: matriarch.dev
  names:
    kind: Import
    listKind: ImportList
    plural: imports
    singular: import
    shortNames:
      - dbimport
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
        - name: Phase
          type: string
          jsonPath: .status.phase
          priority: 1
        - name: Writable
          type: string
          jsonPath: .status.writable
        - name: Ready
          type: string
          jsonPath: .status.conditions[?(@.type=='Ready')].status
        - name: Status
          type: string
          jsonPath: .status.conditions[?(@.type=='Ready')].reason
        - name: Percent
          type: integer
          jsonPath: .status.progress.percent
          priority: 1
        - name: Lag
          type: integer
          jsonPath: .status.lagBytes
        - name: Age
          type: date
          jsonPath: .metadata.creationTimestamp
        - name: Message
          type: string
          jsonPath: .status.conditions[?(@.type=='Ready')].message
          priority: 1
      schema:
        openAPIV3Schema:
          type: object
          description: Brings a live database into a cluster, with a short pause and a way back.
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
                  maxLength: 56
                generateName:
                  type: string
            spec:
              description: The two databases, and how far the import should go.
              required:
                - cluster
                - source
              type: object
              x-kubernetes-validations:
                - message: 'cluster and source cannot change: delete this Import and create another'
                  rule: self.cluster == oldSelf.cluster && self.source == oldSelf.source
                - fieldPath: .source.cluster
                  message: 'a cluster cannot import itself: create a new DatabaseCluster as the target'
                  rule: '!has(self.source.cluster) || self.source.cluster != self.cluster'
                - fieldPath: .maxRetainedWal
                  message: 'maxRetainedWal must be 64Mi or more, because the slot retains WAL during the whole copy: include
                    a unit, as in 10Gi'
                  rule: '!has(self.maxRetainedWal) || !self.maxRetainedWal.matches(r''^(\d+(\.\d+)?|\.\d+)([eE][-+]?\d{1,2}|m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$'')
                    || quantity(self.maxRetainedWal).compareTo(quantity(''64Mi'')) >= 0'
                - message: 'database cannot change: delete this Import and create another'
                  rule: has(self.database) == has(oldSelf.database) && (!has(self.database) || self.database == oldSelf.database)
                - fieldPath: .database
                  message: 'source.cluster imports the application database: with database, set source.secretName instead'
                  rule: '!has(self.database) || !has(self.source.cluster)'
              properties:
                cluster:
                  description: The target DatabaseCluster, in the same namespace.
                  maxLength: 40
                  minLength: 1
                  pattern: ^[a-z]([-a-z0-9]*[a-z0-9])?$
                  type: string
                database:
                  description: The empty database to fill. Defaults to the application database. Any other needs a Database
                    resource.
                  maxLength: 63
                  pattern: ^[_a-zA-Z0-9][-._a-zA-Z0-9]*$
                  type: string
                source:
                  description: The database to import. Set `secretName` or `cluster`.
                  type: object
                  x-kubernetes-validations:
                    - message: 'an import has one source: set either secretName or cluster'
                      rule: has(self.secretName) != has(self.cluster)
                  properties:
                    secretName:
                      description: A Secret with the database's URL, and optionally with `ca.crt`, which verifies the server.
                      maxLength: 253
                      minLength: 1
                      pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
                      type: string
                    key:
                      description: The URL's key in the Secret. Defaults to `uri`.
                      maxLength: 253
                      minLength: 1
                      pattern: ^[-._a-zA-Z0-9]+$
                      type: string
                    cluster:
                      description: A DatabaseCluster in the same namespace. Its application database is imported.
                      maxLength: 40
                      minLength: 1
                      pattern: ^[a-z]([-a-z0-9]*[a-z0-9])?$
                      type: string
                stage:
                  description: '`Checked` only lists obstacles. `Following` (default) copies the data and applies later changes.
                    Then set `CutOver`, if necessary `RolledBack`, and at last `Finished`.'
                  enum:
                    - Checked
                    - Following
                    - CutOver
                    - RolledBack
                    - Finished
                  type: string
                consent:
                  description: Accepts what the check reports as needing consent, and definitions that two versions print
                    differently.
                  type: boolean
                offline:
                  description: For a source without logical replication. Writes stop for as long as the cut-over copies the
                    data.
                  type: boolean
                leaveBehind:
                  description: The other databases of a source cluster. They are not imported, and each must be listed to
                    confirm that.
                  maxItems: 100
                  type: array
                  x-kubernetes-list-type: set
                  items:
                    maxLength: 63
                    minLength: 1
                    pattern: ^[^\x00]+$
                    type: string
                exclude:
                  description: What the import leaves out. `status.findings` proposes entries. They cannot change once the
                    copy has begun.
                  type: object
                  properties:
                    schemas:
                      description: Schemas, with everything in them.
                      maxItems: 1000
                      type: array
                      x-kubernetes-list-type: set
                      items:
                        maxLength: 255
                        minLength: 1
                        type: string
                    tables:
                      description: Each is `schema.table`, or the name of a table in `public`.
                      maxItems: 1000
                      type: array
                      x-kubernetes-list-type: set
                      items:
                        maxLength: 255
                        minLength: 1
                        type: string
                    extensions:
                      description: Extensions, with their tables.
                      maxItems: 1000
                      type: array
                      x-kubernetes-list-type: set
                      items:
                        maxLength: 255
                        minLength: 1
                        type: string
                passwords:
                  description: The passwords of further roles of the source. Their clients need them to go through a pooler.
                  required:
                    - secretName
                  type: object
                  properties:
                    secretName:
                      description: A Secret in which each key is a role's name.
                      maxLength: 253
                      minLength: 1
                      pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
                      type: string
                rollback:
                  description: Replication back to the source after the cut-over.
                  type: object
                  properties:
                    enabled:
                      description: Defaults to true. While it is true, a cut-over without a way back is refused.
                      type: boolean
                    host:
                      description: The address at which an outside source reaches the target's primary. Defaults to the name
                        of its Service.
                      maxLength: 253
                      type: string
                      x-kubernetes-validations:
                        - message: must be a host name or an address without a scheme, such as db.example.com
                          rule: self.matches(r'^[-.:a-zA-Z0-9]+$')
                    port:
                      description: Defaults to 5432.
                      maximum: 65535
                      minimum: 1
                      type: integer
                maxRetainedWal:
                  description: When the import's slot retains more WAL than this, it is dropped. Defaults to the server's
                    `max_slot_wal_keep_size` or else a fifth of the database, and at least 10Gi.
                  maxLength: 32
                  minLength: 1
                  type: string
                  x-kubernetes-validations:
                    - message: must be a size such as 10Gi or 500Mi, without a space or a final B
                      rule: self.matches(r'^(\d+(\.\d+)?|\.\d+)([eE][-+]?\d{1,2}|m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$')
            status:
              description: Observed state of the import. Lists have at most 50 entries.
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
                writable:
                  description: 'The side that accepts writes: source or target. Unset while neither does.'
                  type: string
                progress:
                  description: The initial copy.
                  required:
                    - percent
                    - tablesDone
                    - tablesTotal
                  type: object
                  properties:
                    percent:
                      description: Of the tables' size.
                      type: integer
                    tablesDone:
                      type: integer
                    tablesTotal:
                      type: integer
                    secondsLeft:
                      description: For the rows, without the indexes.
                      format: int64
                      type: integer
                    copying:
                      type: array
                      x-kubernetes-list-type: atomic
                      items:
                        description: A table that is being copied.
                        required:
                          - name
                          - percent
                        type: object
                        properties:
                          name:
                            type: string
                          percent:
                            type: integer
                lagBytes:
                  description: WAL of the writable side that the other has not confirmed.
                  format: int64
                  type: integer
                retainedWalBytes:
                  format: int64
                  type: integer
                retainedWalLimitBytes:
                  description: The effective `maxRetainedWal`.
                  format: int64
                  type: integer
                rollbackAvailable:
                  type: boolean
                verifiedAt:
                  description: When both sides were last found equal.
                  format: date-time
                  type: string
                verification:
                  description: The comparison that the annotation `matriarch.dev/verify` requested.
                  required:
                    - request
                  type: object
                  properties:
                    request:
                      description: The annotation's value.
                      type: string
                    tables:
                      type: integer
                    rows:
                      format: int64
                      type: integer
                    differences:
                      description: What differs, or why nothing could be compared. Unset if both sides are equal.
                      type: array
                      x-kubernetes-list-type: atomic
                      items:
                        type: string
                pauseMilliseconds:
                  description: How long the last cut-over or rollback stopped writes.
                  format: int64
                  type: integer
                closing:
                  description: How the cut-over closes the source.
                  type: string
                findings:
                  type: array
                  x-kubernetes-list-type: atomic
                  items:
                    description: A result of the check.
                    required:
                      - severity
                      - reason
                      - message
                    type: object
                    properties:
                      severity:
                        description: obstacle, consent or warning.
                        type: string
                      reason:
                        type: string
                      message:
                        type: string
                rolesWithoutPassword:
                  description: Roles that cannot log in to the target yet.
                  type: array
                  x-kubernetes-list-type: atomic
                  items:
                    type: string
                warnings:
                  description: How the logins' privileges and settings differ on the target, and what was left out.
                  type: array
                  x-kubernetes-list-type: atomic
                  items:
                    type: string
                observedRetry:
                  description: The value of the annotation `matriarch.dev/retry` that the conditions refer to.
                  type: string
              default:
                observedGeneration: -1
      subresources:
        status: {}
{{- end }}
