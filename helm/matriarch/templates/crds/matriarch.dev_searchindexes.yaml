# Generated from operator/matriarch/api/search.py by `make generate`. Change it there.
{{- if .Values.crds.enabled }}
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: searchindexes.matriarch.dev
  labels:
    {{- include "matriarch.labels" . | nindent 4 }}
  {{- if .Values.crds.keep }}
  annotations:
    helm.sh/resource-policy: keep
  {{- end }}
spec:
  group: matriarch.dev
  names:
    kind: SearchIndex
    listKind: SearchIndexList
    plural: searchindexes
    singular: searchindex
    shortNames:
      - dbsearch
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
        - name: Table
          type: string
          jsonPath: .spec.table
        - name: Index
          type: string
          jsonPath: .spec.target.index
          priority: 1
        - name: Ready
          type: string
          jsonPath: .status.conditions[?(@.type=='Ready')].status
        - name: Status
          type: string
          jsonPath: .status.conditions[?(@.type=='Ready')].reason
        - name: Lag
          type: integer
          jsonPath: .status.lagSeconds
        - name: Rejected
          type: integer
          jsonPath: .status.rejectedDocuments
          priority: 1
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
          description: An OpenSearch or Elasticsearch index that is kept in step with a table.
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
              description: The table and its index. A change of the table, the columns, the URL or the index name starts a
                new copy.
              required:
                - cluster
                - table
                - target
              type: object
              x-kubernetes-validations:
                - message: 'cluster and database cannot change: delete this SearchIndex and create it again'
                  rule: 'self.cluster == oldSelf.cluster && (has(self.database) ? self.database : '''') == (has(oldSelf.database)
                    ? oldSelf.database : '''')'
                - fieldPath: .maxRetainedWal
                  message: 'maxRetainedWal must be 64Mi or more, because a healthy slot also retains WAL: include a unit,
                    as in 1Gi'
                  rule: '!has(self.maxRetainedWal) || !self.maxRetainedWal.matches(r''^(\d+(\.\d+)?|\.\d+)([eE][-+]?\d{1,2}|m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$'')
                    || quantity(self.maxRetainedWal).compareTo(quantity(''64Mi'')) >= 0'
              properties:
                cluster:
                  description: The DatabaseCluster, in the same namespace.
                  maxLength: 40
                  minLength: 1
                  pattern: ^[a-z]([-a-z0-9]*[a-z0-9])?$
                  type: string
                database:
                  description: Defaults to the cluster's application database.
                  maxLength: 63
                  minLength: 1
                  pattern: ^[^\x00]+$
                  type: string
                schema:
                  description: Defaults to `public`.
                  maxLength: 63
                  minLength: 1
                  pattern: ^[^\x00]+$
                  type: string
                table:
                  description: A table with a primary key, spelled as in the catalog, without quotes.
                  maxLength: 63
                  minLength: 1
                  pattern: ^[^\x00]+$
                  type: string
                columns:
                  description: The fields of each document. Defaults to all present and future columns.
                  maxItems: 400
                  minItems: 1
                  type: array
                  x-kubernetes-list-type: set
                  items:
                    maxLength: 63
                    minLength: 1
                    pattern: ^[^\x00]+$
                    type: string
                bypassRowSecurity:
                  description: Must be true for a table with row-level security, because the index gets every row. Defaults
                    to false.
                  type: boolean
                target:
                  description: The search engine and the index.
                  required:
                    - url
                    - index
                  type: object
                  x-kubernetes-validations:
                    - fieldPath: .url
                      message: 'the url must start with https:// or http:// and have no query: put a user and password into
                        the Secret of credentials'
                      rule: self.url.matches('^https?://[^/@?# ]+(/[^?# ]*)?$')
                    - fieldPath: .index
                      message: 'an index name starts with a lowercase letter or digit: use only those, and - . _'
                      rule: self.index.matches('^[a-z0-9][-._a-z0-9]*$')
                  properties:
                    url:
                      description: The engine's address, such as `https://search.example.com:9200`.
                      maxLength: 512
                      type: string
                    index:
                      description: The index, which is created if it is missing. An existing index must be empty at first.
                      maxLength: 200
                      type: string
                    credentials:
                      description: A Secret with `username` and `password`, or with an Elasticsearch API key in `apiKey`.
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
                    ca:
                      description: CA certificates that verify the target, replacing the public CAs.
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
                    mappings:
                      description: The `mappings` with which the index is created. They are not applied to an existing index.
                        Other columns get mappings from their types.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    settings:
                      description: The `settings` with which the index is created. They are not applied to an existing index.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                maxRetainedWal:
                  description: When the slot retains more WAL than this, it is dropped, and the table is copied again. Defaults
                    to 1Gi.
                  maxLength: 32
                  minLength: 1
                  type: string
                  x-kubernetes-validations:
                    - message: must be a size such as 10Gi or 500Mi, without a space or a final B
                      rule: self.matches(r'^(\d+(\.\d+)?|\.\d+)([eE][-+]?\d{1,2}|m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$')
                suspend:
                  description: Stops the worker, and drops the slot and the publication. Resuming copies the table again.
                    Defaults to false.
                  type: boolean
                deletionPolicy:
                  description: '`Retain` (default) keeps the index when this resource is deleted. `Delete` deletes it.'
                  enum:
                    - Retain
                    - Delete
                  type: string
            status:
              description: Observed state of the index.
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
                slot:
                  description: The name of the replication slot and of the publication.
                  type: string
                progress:
                  description: The copy that is running.
                  required:
                    - rows
                  type: object
                  properties:
                    rows:
                      description: Rows copied so far.
                      format: int64
                      type: integer
                    estimatedRows:
                      description: From the planner's statistics; unset if the table was never analysed.
                      format: int64
                      type: integer
                lagSeconds:
                  description: How long the index may have lacked a committed change. It grows during a copy or an outage,
                    and is unset while the worker is stopped.
                  format: int64
                  type: integer
                behindSince:
                  description: When the lag began; unset while there is none.
                  format: date-time
                  type: string
                lagBytes:
                  description: The cluster's WAL that the worker has not confirmed, rounded down to whole MiB.
                  format: int64
                  type: integer
                retainedWalBytes:
                  description: The WAL that the slot retains, rounded down to whole MiB.
                  format: int64
                  type: integer
                rejectedDocuments:
                  description: Rows that are missing or outdated because their documents were rejected. The count stops at
                    1000.
                  format: int64
                  type: integer
              default:
                observedGeneration: -1
      subresources:
        status: {}
{{- end }}
