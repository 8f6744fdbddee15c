# Generated from operator/matriarch/api/cluster/spec.py by `make generate`. Change it there.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: databaseclusters.matriarch.dev
spec:
  group: matriarch.dev
  names:
    kind: DatabaseCluster
    listKind: DatabaseClusterList
    plural: databaseclusters
    singular: databasecluster
    shortNames:
      - dbc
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
        - name: Status
          type: string
          jsonPath: .status.phase
        - name: Primary
          type: string
          jsonPath: .status.primary
        - name: Instances
          type: integer
          jsonPath: .status.readyInstances
        - name: Last Backup
          type: date
          jsonPath: .status.backup.lastSuccessAt
        - name: Age
          type: date
          jsonPath: .metadata.creationTimestamp
        - name: Wanted
          type: integer
          jsonPath: .spec.instances
          priority: 1
        - name: Version
          type: string
          jsonPath: .status.postgresVersion
          priority: 1
        - name: Message
          type: string
          jsonPath: .status.conditions[?(@.type=='Ready')].message
          priority: 1
        - name: Recovery Point
          type: date
          jsonPath: .status.recoverableUntil
      schema:
        openAPIV3Schema:
          type: object
          description: A PostgreSQL primary with its replicas, or a SQLite file, and the backup stores.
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
              description: Desired state of the cluster.
              required:
                - storage
              type: object
              x-kubernetes-validations:
                - fieldPath: .version
                  message: 'version does not apply to engine sqlite, because the operator''s image sets the SQLite version:
                    remove it'
                  rule: '!((has(self.engine) && self.engine == ''sqlite'') && has(self.version))'
                - fieldPath: .upgradeRehearsal
                  message: 'upgradeRehearsal does not apply to engine sqlite, because the operator''s image sets the SQLite
                    version: remove it'
                  rule: '!((has(self.engine) && self.engine == ''sqlite'') && has(self.upgradeRehearsal))'
                - fieldPath: .instances
                  message: 'instances does not apply to engine sqlite, because a SQLite database is one file on one volume:
                    remove it'
                  rule: '!((has(self.engine) && self.engine == ''sqlite'') && has(self.instances))'
                - fieldPath: .primary
                  message: 'primary does not apply to engine sqlite, because a SQLite database is one file on one volume:
                    remove it'
                  rule: '!((has(self.engine) && self.engine == ''sqlite'') && has(self.primary))'
                - fieldPath: .failover
                  message: 'failover does not apply to engine sqlite, because a SQLite database is one file on one volume:
                    remove it'
                  rule: '!((has(self.engine) && self.engine == ''sqlite'') && has(self.failover))'
                - fieldPath: .replica
                  message: 'replica does not apply to engine sqlite, because a SQLite database is one file on one volume:
                    remove it'
                  rule: '!((has(self.engine) && self.engine == ''sqlite'') && has(self.replica))'
                - fieldPath: .replication.mode
                  message: 'replication.mode does not apply to engine sqlite, because a SQLite database is one file on one
                    volume: remove it'
                  rule: '!((has(self.engine) && self.engine == ''sqlite'') && has(self.replication) && has(self.replication.mode))'
                - fieldPath: .replication.sync
                  message: 'replication.sync does not apply to engine sqlite, because a SQLite database is one file on one
                    volume: remove it'
                  rule: '!((has(self.engine) && self.engine == ''sqlite'') && has(self.replication) && has(self.replication.sync))'
                - fieldPath: .replication.priorities
                  message: 'replication.priorities does not apply to engine sqlite, because a SQLite database is one file
                    on one volume: remove it'
                  rule: '!((has(self.engine) && self.engine == ''sqlite'') && has(self.replication) && has(self.replication.priorities))'
                - fieldPath: .replication.delayed
                  message: 'replication.delayed does not apply to engine sqlite, because a SQLite database is one file on
                    one volume: remove it'
                  rule: '!((has(self.engine) && self.engine == ''sqlite'') && has(self.replication) && has(self.replication.delayed))'
                - fieldPath: .replication.cascading
                  message: 'replication.cascading does not apply to engine sqlite, because a SQLite database is one file on
                    one volume: remove it'
                  rule: '!((has(self.engine) && self.engine == ''sqlite'') && has(self.replication) && has(self.replication.cascading))'
                - fieldPath: .replication.reads
                  message: 'replication.reads does not apply to engine sqlite, because a SQLite database is one file on one
                    volume: remove it'
                  rule: '!((has(self.engine) && self.engine == ''sqlite'') && has(self.replication) && has(self.replication.reads))'
                - fieldPath: .replication.replicaClusterWalHours
                  message: 'replication.replicaClusterWalHours does not apply to engine sqlite, because a SQLite database
                    is one file on one volume: remove it'
                  rule: '!((has(self.engine) && self.engine == ''sqlite'') && has(self.replication) && has(self.replication.replicaClusterWalHours))'
                - fieldPath: .scheduling.spread
                  message: 'scheduling.spread does not apply to engine sqlite, because a SQLite database is one file on one
                    volume: remove it'
                  rule: '!((has(self.engine) && self.engine == ''sqlite'') && has(self.scheduling) && has(self.scheduling.spread))'
                - fieldPath: .scheduling.podAffinity
                  message: 'scheduling.podAffinity does not apply to engine sqlite, because its Pod runs on the application''s
                    node: remove it'
                  rule: '!((has(self.engine) && self.engine == ''sqlite'') && has(self.scheduling) && has(self.scheduling.podAffinity))'
                - fieldPath: .scheduling.podAntiAffinity
                  message: 'scheduling.podAntiAffinity does not apply to engine sqlite, because its Pod runs on the application''s
                    node: remove it'
                  rule: '!((has(self.engine) && self.engine == ''sqlite'') && has(self.scheduling) && has(self.scheduling.podAntiAffinity))'
                - fieldPath: .disruptionBudget
                  message: 'disruptionBudget does not apply to engine sqlite, because a SQLite database is one file on one
                    volume: remove it'
                  rule: '!((has(self.engine) && self.engine == ''sqlite'') && has(self.disruptionBudget))'
                - fieldPath: .parameters
                  message: 'parameters does not apply to engine sqlite, because each connection sets its own pragmas: remove
                    it'
                  rule: '!((has(self.engine) && self.engine == ''sqlite'') && has(dyn(self).parameters))'
                - fieldPath: .pgHba
                  message: 'pgHba does not apply to engine sqlite, because SQLite has no server: remove it'
                  rule: '!((has(self.engine) && self.engine == ''sqlite'') && has(self.pgHba))'
                - fieldPath: .tls
                  message: 'tls does not apply to engine sqlite, because SQLite has no server: remove it'
                  rule: '!((has(self.engine) && self.engine == ''sqlite'') && has(self.tls))'
                - fieldPath: .monitoring.queries
                  message: 'monitoring.queries does not apply to engine sqlite, because custom metrics are read from a PostgreSQL
                    server: remove it'
                  rule: '!((has(self.engine) && self.engine == ''sqlite'') && has(self.monitoring) && has(self.monitoring.queries))'
                - fieldPath: .superuserAccess
                  message: 'superuserAccess does not apply to engine sqlite, because SQLite has no roles: remove it'
                  rule: '!((has(self.engine) && self.engine == ''sqlite'') && has(self.superuserAccess))'
                - fieldPath: .passwords
                  message: 'passwords does not apply to engine sqlite, because SQLite has no roles: remove it'
                  rule: '!((has(self.engine) && self.engine == ''sqlite'') && has(self.passwords))'
                - fieldPath: .pooler
                  message: 'pooler does not apply to engine sqlite, because SQLite has no server: remove it'
                  rule: '!((has(self.engine) && self.engine == ''sqlite'') && has(self.pooler))'
                - fieldPath: .services
                  message: 'services does not apply to engine sqlite, because SQLite has no server: remove it'
                  rule: '!((has(self.engine) && self.engine == ''sqlite'') && has(self.services))'
                - fieldPath: .backup.walArchive
                  message: 'backup.walArchive does not apply to engine sqlite, because it archives PostgreSQL''s WAL: remove
                    it'
                  rule: '!(has(self.engine) && self.engine == ''sqlite'') || !has(self.backup) || !has(self.backup.walArchive)
                    || (has(self.backup.walArchive.enabled) && !self.backup.walArchive.enabled)'
                - fieldPath: .backup.shipping
                  message: 'backup.shipping applies only to engine sqlite: for PostgreSQL, use backup.walArchive'
                  rule: (has(self.engine) && self.engine == 'sqlite') || !has(self.backup) || !has(self.backup.shipping)
                - fieldPath: .version
                  message: 'multi-primary is not supported on PostgreSQL 18: use version "17"'
                  rule: '!(has(self.replication) && has(self.replication.mode) && self.replication.mode in [''multi-primary'',
                    ''master-master'']) || has(self.image) || !has(self.version) || !(string(self.version) in [''18''])'
                - fieldPath: .primary
                  message: 'primary does not apply to a multi-primary or sharded cluster, because it names instances, and
                    every member has its own: remove it'
                  rule: '!((has(self.replication) && has(self.replication.mode) && self.replication.mode in [''multi-primary'',
                    ''master-master'', ''sharded'', ''cluster'']) && has(self.primary))'
                - fieldPath: .replication.priorities
                  message: 'replication.priorities does not apply to a multi-primary or sharded cluster, because it names
                    instances, and every member has its own: remove it'
                  rule: '!((has(self.replication) && has(self.replication.mode) && self.replication.mode in [''multi-primary'',
                    ''master-master'', ''sharded'', ''cluster'']) && has(self.replication) && has(self.replication.priorities))'
                - fieldPath: .replication.delayed
                  message: 'replication.delayed does not apply to a multi-primary or sharded cluster, because it names instances,
                    and every member has its own: remove it'
                  rule: '!((has(self.replication) && has(self.replication.mode) && self.replication.mode in [''multi-primary'',
                    ''master-master'', ''sharded'', ''cluster'']) && has(self.replication) && has(self.replication.delayed))'
                - fieldPath: .replication.cascading
                  message: 'replication.cascading does not apply to a multi-primary or sharded cluster, because it names instances,
                    and every member has its own: remove it'
                  rule: '!((has(self.replication) && has(self.replication.mode) && self.replication.mode in [''multi-primary'',
                    ''master-master'', ''sharded'', ''cluster'']) && has(self.replication) && has(self.replication.cascading))'
                - fieldPath: .replica
                  message: 'replica does not apply to a multi-primary or sharded cluster, because a replica cluster follows
                    a single primary: remove it'
                  rule: '!((has(self.replication) && has(self.replication.mode) && self.replication.mode in [''multi-primary'',
                    ''master-master'', ''sharded'', ''cluster'']) && has(self.replica))'
                - fieldPath: .pooler
                  message: 'pooler does not apply to a multi-primary or sharded cluster, because a pooler follows a single
                    primary: remove it'
                  rule: '!((has(self.replication) && has(self.replication.mode) && self.replication.mode in [''multi-primary'',
                    ''master-master'', ''sharded'', ''cluster'']) && has(self.pooler))'
                - fieldPath: .tls
                  message: 'tls does not apply to a multi-primary or sharded cluster, because members verify each other by
                    the cluster''s own CA: remove it'
                  rule: '!((has(self.replication) && has(self.replication.mode) && self.replication.mode in [''multi-primary'',
                    ''master-master'', ''sharded'', ''cluster'']) && has(self.tls))'
                - fieldPath: .replication.multiPrimary
                  message: 'replication.multiPrimary applies only to its own mode: set replication.mode to multi-primary,
                    or remove it'
                  rule: '!(has(self.replication) && has(self.replication.multiPrimary)) || (has(self.replication) && has(self.replication.mode)
                    && self.replication.mode in [''multi-primary'', ''master-master''])'
                - fieldPath: .replication.sharded
                  message: 'replication.sharded applies only to its own mode: set replication.mode to sharded, or remove it'
                  rule: '!(has(self.replication) && has(self.replication.sharded)) || (has(self.replication) && has(self.replication.mode)
                    && self.replication.mode in [''sharded'', ''cluster''])'
                - fieldPath: .replication.sync.mode
                  message: 'sync.mode async does not apply to a multi-primary or sharded cluster, because a failover could
                    undo changes that other members have seen: remove it'
                  rule: '!(has(self.replication) && has(self.replication.mode) && self.replication.mode in [''multi-primary'',
                    ''master-master'', ''sharded'', ''cluster'']) || (has(self.replication) && has(self.replication.sync)
                    && has(self.replication.sync.mode) ? self.replication.sync.mode : ''quorum'') != ''async'''
                - fieldPath: .replication.sharded
                  message: shards (default 2) must not exceed buckets (default 12), because every shard needs a bucket
                  rule: '(has(self.replication) && has(self.replication.sharded) && has(self.replication.sharded.shards) ?
                    self.replication.sharded.shards : 2) <= (has(self.replication) && has(self.replication.sharded) && has(self.replication.sharded.buckets)
                    ? self.replication.sharded.buckets : 12)'
                - fieldPath: .replication.sharded
                  message: 'buckets cannot change, because every row is placed by it: put the old value back'
                  rule: '(has(self.replication) && has(self.replication.sharded) && has(self.replication.sharded.buckets)
                    ? self.replication.sharded.buckets : 12) == (has(oldSelf.replication) && has(oldSelf.replication.sharded)
                    && has(oldSelf.replication.sharded.buckets) ? oldSelf.replication.sharded.buckets : 12)'
                - fieldPath: .replication.sharded
                  message: 'unlistedTables cannot change: put the old value back, or create a new cluster and move the data'
                  rule: '(has(self.replication) && has(self.replication.sharded) && has(self.replication.sharded.unlistedTables)
                    ? self.replication.sharded.unlistedTables : ''reference'') == (has(oldSelf.replication) && has(oldSelf.replication.sharded)
                    && has(oldSelf.replication.sharded.unlistedTables) ? oldSelf.replication.sharded.unlistedTables : ''reference'')'
                - fieldPath: .replication.sharded
                  message: 'referenceTables needs the engine citus, because fdw copies no table to the shards: remove it'
                  rule: '(has(self.replication) && has(self.replication.sharded) && has(self.replication.sharded.engine) ?
                    self.replication.sharded.engine : ''citus'') != ''fdw'' || !(has(self.replication) && has(self.replication.sharded)
                    && has(self.replication.sharded.referenceTables))'
                - fieldPath: .replication
                  message: 'replication.mode cannot change: create a new cluster and move the data (`matriarch topology plan`)'
                  rule: (has(self.replication) && has(self.replication.mode) && self.replication.mode in ['multi-primary',
                    'master-master']) == (has(oldSelf.replication) && has(oldSelf.replication.mode) && oldSelf.replication.mode
                    in ['multi-primary', 'master-master']) && (has(self.replication) && has(self.replication.mode) && self.replication.mode
                    in ['sharded', 'cluster']) == (has(oldSelf.replication) && has(oldSelf.replication.mode) && oldSelf.replication.mode
                    in ['sharded', 'cluster'])
                - fieldPath: .version
                  message: 'version cannot change in a multi-primary or sharded cluster: create a new cluster and move the
                    data'
                  rule: '!(has(self.replication) && has(self.replication.mode) && self.replication.mode in [''multi-primary'',
                    ''master-master'', ''sharded'', ''cluster'']) || !has(self.version) || !has(oldSelf.version) || int(self.version)
                    == int(oldSelf.version)'
                - fieldPath: .version
                  message: 'Required value for PostgreSQL: this release runs 17 and 18. Set version: "17" or "18"'
                  rule: (has(self.engine) && self.engine == 'sqlite') || has(self.version)
                - fieldPath: .instances
                  message: 'Required value for PostgreSQL: set instances to 1 for development, or to 3 for automatic failover'
                  rule: (has(self.engine) && self.engine == 'sqlite') || has(self.instances)
                - fieldPath: .engine
                  message: 'engine cannot change: create a new cluster and migrate the data'
                  rule: '(has(self.engine) ? self.engine : ''postgresql'') == (has(oldSelf.engine) ? oldSelf.engine : ''postgresql'')'
                - fieldPath: .version
                  message: 'version is not supported: this release runs 17 and 18. Set version: "17" or "18"'
                  messageExpression: '''version '' + string(self.version) + '' is not supported: this release runs 17 and
                    18. Set version: "17" or "18"'''
                  rule: '!has(self.version) || string(self.version) in [''17'', ''18'']'
                - fieldPath: .replication.sync.number
                  message: 'sync.number must be below instances, because only replicas can acknowledge a commit: lower sync.number
                    or raise instances'
                  rule: '!has(self.replication) || !has(self.replication.sync) || !has(self.replication.sync.number) || !has(self.instances)
                    || self.replication.sync.number < self.instances'
                - fieldPath: .replication.delayed
                  message: 'too many instances are delayed: the primary needs sync.number replicas that are not, because delayed
                    replicas acknowledge no commits and are never promoted; raise instances or delay fewer'
                  rule: '!has(self.replication) || !has(self.replication.delayed) || self.replication.delayed.size() == 0
                    || !has(self.instances) || (has(self.replication.sync) && has(self.replication.sync.number) ? self.replication.sync.number
                    : 0) + self.replication.delayed.size() < self.instances'
                - fieldPath: .replication.cascading
                  message: 'too many instances cascade: the primary needs sync.number replicas (at least one) that are neither
                    cascading nor delayed, because those acknowledge no commits and are never promoted; raise instances or
                    cascade fewer'
                  rule: '!has(self.replication) || !has(self.replication.cascading) || self.replication.cascading.size() ==
                    0 || !has(self.instances) || (has(self.replication.sync) && has(self.replication.sync.number) ? self.replication.sync.number
                    : 1) + (has(self.replication.delayed) ? self.replication.delayed.size() : 0) + self.replication.cascading.size()
                    < self.instances'
                - fieldPath: .bootstrap
                  message: 'bootstrap.database cannot change, because the database was created with the cluster: put the old
                    value back'
                  rule: '(has(self.bootstrap) && has(self.bootstrap.database) ? self.bootstrap.database : ''app'') == (has(oldSelf.bootstrap)
                    && has(oldSelf.bootstrap.database) ? oldSelf.bootstrap.database : ''app'')'
                - fieldPath: .bootstrap
                  message: 'bootstrap.owner cannot change, because the role was created with the cluster: put the old value
                    back'
                  rule: '(has(self.bootstrap) && has(self.bootstrap.owner) ? self.bootstrap.owner : ''app'') == (has(oldSelf.bootstrap)
                    && has(oldSelf.bootstrap.owner) ? oldSelf.bootstrap.owner : ''app'')'
                - fieldPath: .replica
                  message: 'replica cannot be removed while it is enabled, because the cluster follows its source: set replica.enabled:
                    false with a promotionToken first'
                  rule: '!has(oldSelf.replica) || !oldSelf.replica.enabled || has(self.replica)'
                - fieldPath: .pgHba
                  message: 'the method trust is not allowed, because it admits clients without a password: use scram-sha-256'
                  rule: '!has(self.pgHba) || !self.pgHba.exists(line, line.matches(r''(?i)^\s*([^\s#]+\s+){3,}"*t"*r"*u"*s"*t"*(\s|,|#|$)''))'
                - fieldPath: .pgHba
                  message: 'each item must be one line that begins with host, hostssl or hostnossl: remove includes, local
                    rules and line breaks'
                  rule: '!has(self.pgHba) || self.pgHba.all(line, line.matches(r''^[ \t]*((#|host(ssl|nossl)?[ \t])[^\r\n]*)?$''))'
                - fieldPath: .bootstrap.locale
                  message: 'locale is not in the image: use one such as de_DE.UTF-8, or set localeProvider: icu for one such
                    as de-DE'
                  messageExpression: '''locale '' + self.bootstrap.locale + '' is not in the image: use one such as de_DE.UTF-8,
                    or set localeProvider: icu for one such as de-DE'''
                  rule: has(self.image) || !has(self.bootstrap) || !has(self.bootstrap.locale) || (has(self.bootstrap.localeProvider)
                    && self.bootstrap.localeProvider == 'icu') || self.bootstrap.locale.matches('^(C|POSIX|(C|en_US|en_AU|en_CA|en_GB|en_IE|en_IN|en_NZ|en_ZA|ar_SA|bg_BG|ca_ES|cs_CZ|da_DK|de_AT|de_CH|de_DE|el_GR|es_AR|es_ES|es_MX|et_EE|fa_IR|fi_FI|fr_BE|fr_CA|fr_CH|fr_FR|he_IL|hi_IN|hr_HR|hu_HU|id_ID|it_CH|it_IT|ja_JP|ko_KR|lt_LT|lv_LV|nb_NO|nl_BE|nl_NL|pl_PL|pt_BR|pt_PT|ro_RO|ru_RU|sk_SK|sl_SI|sr_RS|sv_SE|th_TH|tr_TR|uk_UA|vi_VN|zh_CN|zh_TW)[.](UTF|utf)-?8)$')
                - fieldPath: .parameters
                  message: 'parameter data_checksums is managed by Matriarch: it stays on, because an acknowledged write must
                    be on disk. Remove it from parameters'
                  rule: '!has(dyn(self).parameters) || !has(dyn(self).parameters.data_checksums)'
                - fieldPath: .parameters
                  message: 'parameter primary_conninfo is managed by Matriarch: replication and failover depend on it; use
                    spec.replication. Remove it from parameters'
                  rule: '!has(dyn(self).parameters) || !has(dyn(self).parameters.primary_conninfo)'
                - fieldPath: .parameters
                  message: 'parameter primary_slot_name is managed by Matriarch: replication and failover depend on it; use
                    spec.replication. Remove it from parameters'
                  rule: '!has(dyn(self).parameters) || !has(dyn(self).parameters.primary_slot_name)'
                - fieldPath: .parameters
                  message: 'parameter synchronized_standby_slots is managed by Matriarch: replication and failover depend
                    on it; use spec.replication. Remove it from parameters'
                  rule: '!has(dyn(self).parameters) || !has(dyn(self).parameters.synchronized_standby_slots)'
                - fieldPath: .parameters
                  message: 'parameter synchronous_standby_names is managed by Matriarch: replication and failover depend on
                    it; use spec.replication. Remove it from parameters'
                  rule: '!has(dyn(self).parameters) || !has(dyn(self).parameters.synchronous_standby_names)'
                - fieldPath: .parameters
                  message: 'parameter archive_command is managed by Matriarch: WAL archiving depends on it; use spec.backup.walArchive.
                    Remove it from parameters'
                  rule: '!has(dyn(self).parameters) || !has(dyn(self).parameters.archive_command)'
                - fieldPath: .parameters
                  message: 'parameter cluster_name is managed by Matriarch: clients and instances rely on it to connect. Remove
                    it from parameters'
                  rule: '!has(dyn(self).parameters) || !has(dyn(self).parameters.cluster_name)'
                - fieldPath: .parameters
                  message: 'parameter unix_socket_directories is managed by Matriarch: clients and instances rely on it to
                    connect. Remove it from parameters'
                  rule: '!has(dyn(self).parameters) || !has(dyn(self).parameters.unix_socket_directories)'
                - fieldPath: .parameters
                  message: 'parameter krb_server_keyfile is managed by Matriarch: the operator configures TLS and authentication.
                    Remove it from parameters'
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
                  message: 'parameter config_file is managed by Matriarch: file locations in the container are fixed. Remove
                    it from parameters'
                  rule: '!has(dyn(self).parameters) || !has(dyn(self).parameters.config_file)'
                - fieldPath: .parameters
                  message: 'parameter data_directory is managed by Matriarch: file locations in the container are fixed. Remove
                    it from parameters'
                  rule: '!has(dyn(self).parameters) || !has(dyn(self).parameters.data_directory)'
                - fieldPath: .parameters
                  message: 'parameter external_pid_file is managed by Matriarch: file locations in the container are fixed.
                    Remove it from parameters'
                  rule: '!has(dyn(self).parameters) || !has(dyn(self).parameters.external_pid_file)'
                - fieldPath: .parameters
                  message: 'parameter hba_file is managed by Matriarch: file locations in the container are fixed. Remove
                    it from parameters'
                  rule: '!has(dyn(self).parameters) || !has(dyn(self).parameters.hba_file)'
                - fieldPath: .parameters
                  message: 'parameter ident_file is managed by Matriarch: file locations in the container are fixed. Remove
                    it from parameters'
                  rule: '!has(dyn(self).parameters) || !has(dyn(self).parameters.ident_file)'
                - fieldPath: .parameters
                  message: 'parameter stats_temp_directory is managed by Matriarch: file locations in the container are fixed.
                    Remove it from parameters'
                  rule: '!has(dyn(self).parameters) || !has(dyn(self).parameters.stats_temp_directory)'
                - fieldPath: .env
                  message: 'env cannot set LANG, PATH, HOME, TMPDIR, or names that begin with MATRIARCH_, PG, PYTHON, LD_,
                    LC_ or KUBERNETES_, because the operator''s programs depend on them: remove the variable'
                  rule: '!has(self.env) || self.env.all(v, v.name == ''MATRIARCH_LOG_LEVEL'' || !v.name.matches(''^(MATRIARCH_.*|PG[A-Z].*|PYTHON.*|LD_.*|LC_.*|KUBERNETES_.*|LANG|PATH|HOME|TMPDIR)$''))'
                - fieldPath: .sidecars
                  message: 'a sidecar mounts a volume that spec.volumes does not list: add it there; the instance''s own volumes
                    cannot be mounted'
                  rule: '!has(self.sidecars) || self.sidecars.all(s, !has(s.volumeMounts) || s.volumeMounts.all(m, has(self.volumes)
                    && self.volumes.exists(v, v.name == m.name)))'
                - fieldPath: .autoscaling.replicas
                  message: 'added replicas stream from a replica, and instances is their minimum: set instances to at least
                    2, and to at most maxInstances'
                  rule: '!has(self.autoscaling) || !has(self.autoscaling.replicas) || (has(self.instances) && self.instances
                    >= 2 && self.instances <= self.autoscaling.replicas.maxInstances)'
                - fieldPath: .bootstrap.fromStore
                  message: 'bootstrap.fromStore reads the cluster''s own stores: set backup.stores'
                  rule: '!(has(self.bootstrap) && (has(self.bootstrap.fromFolder) || (has(self.bootstrap.fromStore) && self.bootstrap.fromStore
                    != ''Never''))) || (has(self.backup) && size(self.backup.stores) > 0)'
                - fieldPath: .bootstrap.fromStore
                  message: 'bootstrap.fromStore does not apply to a multi-primary or sharded cluster, because its members
                    are restored together, by a Restore: remove it, or set it to Never'
                  rule: '!((has(self.replication) && has(self.replication.mode) && self.replication.mode in [''multi-primary'',
                    ''master-master'', ''sharded'', ''cluster'']) && (has(self.bootstrap) && (has(self.bootstrap.fromFolder)
                    || (has(self.bootstrap.fromStore) && self.bootstrap.fromStore != ''Never''))))'
                - fieldPath: .bootstrap
                  message: 'bootstrap does not apply to engine sqlite, because SQLite has no roles or database names, and
                    is restored by a Restore: remove it, or set only fromStore to Never'
                  rule: '!(has(self.engine) && self.engine == ''sqlite'') || !has(self.bootstrap) || !((has(self.bootstrap)
                    && (has(self.bootstrap.fromFolder) || (has(self.bootstrap.fromStore) && self.bootstrap.fromStore != ''Never'')))
                    || has(self.bootstrap.database) || has(self.bootstrap.owner) || has(self.bootstrap.locale) || has(self.bootstrap.localeProvider)
                    || has(self.bootstrap.encoding))'
              properties:
                engine:
                  description: Defaults to `postgresql`. `sqlite` keeps one file on a volume that the application shares.
                    Immutable.
                  enum:
                    - postgresql
                    - sqlite
                  type: string
                version:
                  description: 'Required for PostgreSQL: the major version, `"17"` or `"18"`. The image sets the minor version.'
                  maxLength: 16
                  x-kubernetes-int-or-string: true
                instances:
                  description: 'Required for PostgreSQL: one primary and `instances` - 1 replicas.'
                  maximum: 9
                  minimum: 1
                  type: integer
                primary:
                  description: The desired primary. Changing it starts a switchover. After a failover it is not enforced until
                    it changes again.
                  maxLength: 42
                  minLength: 3
                  pattern: ^[a-z]([-a-z0-9]*[a-z0-9])?-[1-9]$
                  type: string
                replication:
                  description: Replication settings.
                  type: object
                  x-kubernetes-validations:
                    - fieldPath: .cascading
                      message: 'a cascading replica must stream from a voter: its upstream cannot be itself, another cascading
                        replica or a delayed one, and a delayed replica cannot cascade; name another upstream, or none'
                      rule: '!has(self.cascading) || self.cascading.all(c, (!has(c.upstream) || !self.cascading.exists(o,
                        o.instance == c.upstream)) && (!has(self.delayed) || !self.delayed.exists(d, d.instance == c.instance
                        || (has(c.upstream) && d.instance == c.upstream))))'
                  properties:
                    mode:
                      description: Defaults to `primary-replica`. The last three are older names of the first three. Immutable.
                      enum:
                        - primary-replica
                        - multi-primary
                        - sharded
                        - master-slave
                        - master-master
                        - cluster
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
                          description: The only writer that may change tables with a second unique key, unless `tables` has
                            a setting for them. The Service `<name>-home` leads to it. A change moves the home without a conflict.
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
                            description: How a table with a second unique key avoids conflicts. Other tables need no entry.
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
                                description: '`random`: two writers never choose the same value, as with tokens and UUIDs.'
                                enum:
                                  - random
                                type: string
                        compareSchedule:
                          description: When the writers' rows are compared, as a cron expression in UTC, or `never`. Defaults
                            to `0 3 * * *`.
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
                          description: The number of parts into which each table is split, and the most shards. Defaults to
                            12. Immutable.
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
                                description: The column whose hash selects the shard. Rows with equal keys share a shard,
                                  across tables.
                                maxLength: 63
                                minLength: 1
                                type: string
                              unenforced:
                                description: Accepts that unique keys without `key`, and foreign keys to other shards, are
                                  not enforced across shards. This includes future keys, so prefer `unenforcedKeys` on Citus.
                                type: boolean
                              unenforcedKeys:
                                description: 'Engine `citus`: the only keys that need not be enforced across shards, by the
                                  name of their constraint or index. A foreign key from an unsharded table to this one is
                                  `TABLE.NAME`. A Migration that would lose another key stops.'
                                maxItems: 200
                                type: array
                                x-kubernetes-list-type: atomic
                                items:
                                  maxLength: 191
                                  minLength: 1
                                  type: string
                        unlistedTables:
                          description: 'Engine `citus`: `coordinator` keeps all other tables there, except those that sharded
                            tables refer to. `reference`, the default, copies them to every shard, where each takes one writer
                            at a time. Immutable.'
                          enum:
                            - reference
                            - coordinator
                          type: string
                        referenceTables:
                          description: 'Engine `citus`: further tables to copy to every shard, for fast joins. Each is `TABLE`
                            or `SCHEMA.TABLE`.'
                          maxItems: 200
                          type: array
                          x-kubernetes-list-type: atomic
                          items:
                            maxLength: 127
                            pattern: ^[^.]+(\..+)?$
                            type: string
                        serializable:
                          description: 'Engine `fdw`: clients use SERIALIZABLE, so that a lock protects the check after it.
                            Defaults to true for clusters created by 0.4.0 or later.'
                          type: boolean
                    sync:
                      description: How many replicas must have a commit on disk before it is acknowledged.
                      type: object
                      x-kubernetes-validations:
                        - fieldPath: .mode
                          message: 'sync.mode async waits for no replica: remove number and durability, or set mode: quorum'
                          rule: '!has(self.mode) || self.mode != ''async'' || !(has(self.number) || has(self.durability))'
                      properties:
                        mode:
                          description: '`quorum` (default): commits wait for `number` replicas and survive failover. `async`:
                            commits do not wait, failover starts after 15 s and can lose recent writes, and the primary stops
                            after 10 s without the API server. Can be changed at any time.'
                          enum:
                            - quorum
                            - async
                          type: string
                        number:
                          description: Replicas to wait for. Defaults to half of `instances`, rounded down.
                          maximum: 8
                          minimum: 1
                          type: integer
                        durability:
                          description: With too few replicas, `required` blocks writes; `preferred` continues with fewer or
                            none and reports it. Defaults to `required` with three or more instances that are neither delayed
                            nor cascading, and to `preferred` with two.
                          enum:
                            - required
                            - preferred
                          type: string
                    priorities:
                      description: Election priorities. All are equal by default.
                      maxItems: 9
                      type: array
                      x-kubernetes-list-map-keys:
                        - instance
                      x-kubernetes-list-type: map
                      items:
                        description: Election priority among instances that have the same data.
                        required:
                          - instance
                          - priority
                        type: object
                        properties:
                          instance:
                            description: '`<cluster>-N`.'
                            maxLength: 42
                            minLength: 3
                            pattern: ^[a-z]([-a-z0-9]*[a-z0-9])?-[1-9]$
                            type: string
                          priority:
                            description: Higher wins. Defaults to 100. A replica with more data always wins first.
                            maximum: 1000
                            minimum: 0
                            type: integer
                    delayed:
                      description: Delayed replicas. None by default.
                      maxItems: 8
                      type: array
                      x-kubernetes-list-map-keys:
                        - instance
                      x-kubernetes-list-type: map
                      items:
                        description: A replica that lags on purpose, to inspect or recover data after a mistake.
                        required:
                          - instance
                          - delaySeconds
                        type: object
                        properties:
                          instance:
                            description: '`<cluster>-N`. It is never primary, acknowledges no commits and is in no read Service.'
                            maxLength: 42
                            minLength: 3
                            pattern: ^[a-z]([-a-z0-9]*[a-z0-9])?-[1-9]$
                            type: string
                          delaySeconds:
                            description: Replay delay after each commit. The volumes must fit the WAL of this period.
                            maximum: 604800
                            minimum: 1
                            type: integer
                    cascading:
                      description: Cascading replicas. By default, all replicas stream from the primary.
                      maxItems: 7
                      type: array
                      x-kubernetes-list-map-keys:
                        - instance
                      x-kubernetes-list-type: map
                      items:
                        description: A replica that streams from another replica to offload the primary.
                        required:
                          - instance
                        type: object
                        properties:
                          instance:
                            description: '`<cluster>-N`. It is never primary and acknowledges no commits, but is in the read
                              Services.'
                            maxLength: 42
                            minLength: 3
                            pattern: ^[a-z]([-a-z0-9]*[a-z0-9])?-[1-9]$
                            type: string
                          upstream:
                            description: The replica to stream from, while that streams from the primary. Defaults to a voter.
                            maxLength: 42
                            minLength: 3
                            pattern: ^[a-z]([-a-z0-9]*[a-z0-9])?-[1-9]$
                            type: string
                    replicaClusterWalHours:
                      description: How long this cluster keeps WAL for a disconnected replica cluster, up to `max_slot_wal_keep_size`.
                        Defaults to 0, which keeps only `wal_keep_size`.
                      maximum: 8760
                      minimum: 0
                      type: integer
                    healthCheck:
                      description: How often the controller polls each instance. Failover does not depend on it.
                      type: object
                      x-kubernetes-validations:
                        - message: 'timeoutMilliseconds (default 5000) must not exceed intervalMilliseconds (default 10000):
                            a probe must end before the next begins'
                          rule: '(has(self.timeoutMilliseconds) ? self.timeoutMilliseconds : 5000) <= (has(self.intervalMilliseconds)
                            ? self.intervalMilliseconds : 10000)'
                      properties:
                        intervalMilliseconds:
                          description: Defaults to 10000.
                          maximum: 600000
                          minimum: 1000
                          type: integer
                        timeoutMilliseconds:
                          description: Defaults to 5000. Capped at 10000, so that a lost node does not delay other checks.
                          maximum: 60000
                          minimum: 100
                          type: integer
                    syncIntervalMilliseconds:
                      description: How often replica progress is checked and reported. Defaults to 30000. Streaming is continuous.
                        If unset, an operator with over 100 clusters reports less often while the replicas keep up.
                      maximum: 3600000
                      minimum: 1000
                      type: integer
                    reads:
                      description: '`strict` (default): an old primary serves no reads once a new one has acknowledged a write.
                        `bounded`: reads can be up to two seconds stale, but failover is faster.'
                      enum:
                        - strict
                        - bounded
                      type: string
                failover:
                  description: When a primary is replaced, as durations such as `30s` or `2m`. A change restarts nothing.
                  type: object
                  x-kubernetes-validations:
                    - fieldPath: .stallTimeout
                      message: 'stallTimeout is out of range: set a duration from 2s to 1h'
                      rule: '!has(self.stallTimeout) || (duration(self.stallTimeout) >= duration(''2s'') && duration(self.stallTimeout)
                        <= duration(''1h''))'
                    - fieldPath: .silenceTimeout
                      message: 'silenceTimeout is out of range: set a duration from 2s to 1h'
                      rule: '!has(self.silenceTimeout) || (duration(self.silenceTimeout) >= duration(''2s'') && duration(self.silenceTimeout)
                        <= duration(''1h''))'
                  properties:
                    stallTimeout:
                      description: How long a running primary may make no progress. Defaults to `15s`, and doubles after each
                        recent stall.
                      maxLength: 16
                      type: string
                      x-kubernetes-validations:
                        - message: must be a duration with a unit, such as 500ms, 10s or 1m30s
                          rule: self.matches(r'^([0-9]{1,7}ms|([0-9]{1,4}(\.[0-9]{1,3})?[smh]){1,3})$')
                    silenceTimeout:
                      description: How long the primary's node may be unreachable. Defaults to `2s`.
                      maxLength: 16
                      type: string
                      x-kubernetes-validations:
                        - message: must be a duration with a unit, such as 500ms, 10s or 1m30s
                          rule: self.matches(r'^([0-9]{1,7}ms|([0-9]{1,4}(\.[0-9]{1,3})?[smh]){1,3})$')
                replica:
                  description: Replica cluster settings, for following another site.
                  required:
                    - enabled
                    - source
                  type: object
                  x-kubernetes-validations:
                    - fieldPath: .source
                      message: 'replica.source names nothing to follow: set host (a server to stream from), archive (its WAL
                        archive), or both'
                      rule: has(self.source.host) || has(self.source.archive) || has(self.promotion)
                    - message: 'promotionToken and promotion require enabled: false, because they end replication from the
                        source: remove them, or set enabled: false to promote'
                      rule: '!self.enabled || (!has(self.promotionToken) && !has(self.promotion))'
                    - message: 'promotionToken and promotion: forced are mutually exclusive: remove promotion to promote without
                        data loss, or remove promotionToken if the source is lost'
                      rule: '!has(self.promotionToken) || !has(self.promotion)'
                    - fieldPath: .promotionToken
                      message: 'promotionToken is not a demotion token: copy the complete status.demotionToken of the demoted
                        cluster'
                      rule: '!has(self.promotionToken) || self.promotionToken.matches(''^mt1[.][-_a-zA-Z0-9]+[.][0-9a-f]{8}$'')'
                  properties:
                    enabled:
                      description: '`true` follows the source, demoting a writable cluster. `false` promotes a replica cluster,
                        given `promotionToken` or `promotion`.'
                      type: boolean
                    source:
                      description: A server, its WAL archive, or both. With both, the archive supplies WAL that the server
                        cannot.
                      type: object
                      x-kubernetes-validations:
                        - message: 'host and secret must be set together: the Secret holds the credentials for that server,
                            and an archive has its own'
                          rule: has(self.host) == has(self.secret)
                        - message: 'port, user and sslMode require host: set host, or remove them'
                          rule: has(self.host) || !(has(self.port) || has(self.user) || has(self.sslMode))
                      properties:
                        host:
                          description: Host name or address of any PostgreSQL server of the same version, such as `orders-rw.prod.svc`
                            or a remote load balancer. If unset, only the archive is followed.
                          maxLength: 253
                          minLength: 1
                          type: string
                          x-kubernetes-validations:
                            - message: must be a host name or an address without a scheme, such as db.example.com
                              rule: self.matches(r'^[a-zA-Z0-9]([-.:a-zA-Z0-9]*[a-zA-Z0-9])?$')
                        port:
                          description: Defaults to 5432.
                          maximum: 65535
                          minimum: 1
                          type: integer
                        user:
                          description: Replication role. Defaults to `matriarch_replica`, which every Matriarch cluster has.
                          maxLength: 63
                          minLength: 1
                          pattern: ^[a-zA-Z_][-a-zA-Z0-9_]*$
                          type: string
                        sslMode:
                          description: Defaults to `verify-full`. Use `verify-ca` if the certificate does not name `host`.
                          enum:
                            - require
                            - verify-ca
                            - verify-full
                          type: string
                        secret:
                          description: Required with `host`. Holds `ca.crt`, plus `tls.crt` and `tls.key` or `password`. For
                            a Matriarch source, copy its Secret `<cluster>-replica-tls`.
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
                        archive:
                          description: The folder that the source's `backup.walArchive` writes to. Access is read-only.
                          required:
                            - cluster
                          type: object
                          x-kubernetes-validations:
                            - message: 'set exactly one of s3, gcs and azure: the source''s WAL archive is in a bucket'
                              rule: '[has(self.s3), has(self.gcs), has(self.azure)].filter(x, x).size() == 1'
                          properties:
                            s3:
                              description: An S3-compatible bucket to read.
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
                                    - message: must be a folder such as databases/prod, with only letters, digits and the
                                        characters -_.=/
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
                            gcs:
                              description: A Google Cloud Storage bucket to read.
                              required:
                                - bucket
                              type: object
                              x-kubernetes-validations:
                                - fieldPath: .bucket
                                  message: 'Google does not allow bucket names that begin with goog or contain google: name
                                    an existing bucket'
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
                                    - message: must be a folder such as databases/prod, with only letters, digits and the
                                        characters -_.=/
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
                                    - message: must be a folder such as databases/prod, with only letters, digits and the
                                        characters -_.=/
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
                            cluster:
                              description: The source's folder under the prefix, such as `prod/orders-7412345678901234567`.
                              maxLength: 256
                              minLength: 1
                              pattern: ^[-_.a-zA-Z0-9/]+$
                              type: string
                            keySecret:
                              description: The source's encryption key. Required unless the archive is unencrypted.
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
                    promotionToken:
                      description: '`status.demotionToken` of the old primary cluster. Promotion waits until all its writes
                        have arrived.'
                      maxLength: 1024
                      minLength: 1
                      type: string
                    promotion:
                      description: '`forced` promotes without a token when the source is permanently lost. Its last writes
                        can be lost, and if it still runs there are two primaries.'
                      enum:
                        - forced
                      type: string
                storage:
                  description: The volume of each instance.
                  required:
                    - size
                  type: object
                  x-kubernetes-validations:
                    - fieldPath: .size
                      message: 'size must be 256Mi or more, because an empty PostgreSQL instance needs that much: include
                        a unit, as in 10Gi'
                      rule: '!has(self.size) || !self.size.matches(r''^(\d+(\.\d+)?|\.\d+)([eE][-+]?\d{1,2}|m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$'')
                        || quantity(self.size).compareTo(quantity(''256Mi'')) >= 0'
                  properties:
                    size:
                      description: Volume size. Lowering it replaces the volumes.
                      maxLength: 32
                      minLength: 1
                      type: string
                      x-kubernetes-validations:
                        - message: must be a size such as 10Gi or 500Mi, without a space or a final B
                          rule: self.matches(r'^(\d+(\.\d+)?|\.\d+)([eE][-+]?\d{1,2}|m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$')
                    storageClassName:
                      description: Defaults to the default StorageClass. Changing it replaces the volumes.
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
                    - message: 'limits.memory is below 128Mi, too little for an instance to start; the suffix m means thousandths
                        of a byte: use a value such as 512Mi'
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
                                        - message: 'values do not fit the operator: give In and NotIn at least one, Gt and
                                            Lt one integer, and the others none'
                                          rule: '!has(self.values) || self.values.size() == 0 ? self.operator in [''Exists'',
                                            ''DoesNotExist''] : self.operator in [''In'', ''NotIn''] || self.operator in [''Gt'',
                                            ''Lt''] && self.values.size() == 1 && self.values[0].matches(''^[0-9]+$'')'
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
                                        - message: 'values do not fit the operator: give In and NotIn at least one, Gt and
                                            Lt one integer, and the others none'
                                          rule: '!has(self.values) || self.values.size() == 0 ? self.operator in [''Exists'',
                                            ''DoesNotExist''] : self.operator in [''In'', ''NotIn''] || self.operator in [''Gt'',
                                            ''Lt''] && self.values.size() == 1 && self.values[0].matches(''^[0-9]+$'')'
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
                                        - message: 'values do not fit the operator: give In and NotIn at least one, and the
                                            others none'
                                          rule: (has(self.values) && self.values.size() > 0) == (self.operator in ['In', 'NotIn'])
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
                                            - message: 'values do not fit the operator: give In and NotIn at least one, and
                                                the others none'
                                              rule: (has(self.values) && self.values.size() > 0) == (self.operator in ['In',
                                                'NotIn'])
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
                                        - message: 'values do not fit the operator: give In and NotIn at least one, and the
                                            others none'
                                          rule: (has(self.values) && self.values.size() > 0) == (self.operator in ['In', 'NotIn'])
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
                                            - message: 'values do not fit the operator: give In and NotIn at least one, and
                                                the others none'
                                              rule: (has(self.values) && self.values.size() > 0) == (self.operator in ['In',
                                                'NotIn'])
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
                            description: Defaults to `preferred`. With `required`, an instance without a free domain stays
                              Pending.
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
                disruptionBudget:
                  description: Defaults to true. If false, a node drain can evict all instances and poolers at once.
                  type: boolean
                parameters:
                  description: PostgreSQL parameters, as strings, numbers or booleans.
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
                pgHba:
                  description: Lines of pg_hba.conf for clients. They follow the operator's own rules. `trust` is refused.
                  maxItems: 64
                  type: array
                  x-kubernetes-list-type: atomic
                  items:
                    maxLength: 512
                    type: string
                tls:
                  description: The certificate that clients see. By default the operator issues it.
                  required:
                    - secretName
                  type: object
                  properties:
                    secretName:
                      description: A Secret with `tls.crt`, `tls.key` and `ca.crt`, as cert-manager writes it. Its DNS names
                        must include `<cluster>-rw.<namespace>.svc`, `<cluster>-ro.<namespace>.svc` and `*.<cluster>-members.<namespace>.svc`.
                      maxLength: 253
                      minLength: 1
                      pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
                      type: string
                superuserAccess:
                  description: Lets `postgres` log in with the password in the Secret `<cluster>-superuser`. Defaults to false.
                  type: boolean
                passwords:
                  description: Takes passwords from your Secrets, and follows their changes. By default they are generated.
                  type: object
                  properties:
                    owner:
                      description: The password of `bootstrap.owner`.
                      required:
                        - secretKeyRef
                      type: object
                      properties:
                        secretKeyRef:
                          description: A Secret in this namespace that holds the password.
                          required:
                            - name
                          type: object
                          properties:
                            name:
                              description: Name of the Secret.
                              maxLength: 253
                              minLength: 1
                              pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
                              type: string
                            key:
                              description: Defaults to `password`.
                              maxLength: 253
                              minLength: 1
                              pattern: ^[-._a-zA-Z0-9]+$
                              type: string
                    superuser:
                      description: The password of `postgres`, for `superuserAccess`.
                      required:
                        - secretKeyRef
                      type: object
                      properties:
                        secretKeyRef:
                          description: A Secret in this namespace that holds the password.
                          required:
                            - name
                          type: object
                          properties:
                            name:
                              description: Name of the Secret.
                              maxLength: 253
                              minLength: 1
                              pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
                              type: string
                            key:
                              description: Defaults to `password`.
                              maxLength: 253
                              minLength: 1
                              pattern: ^[-._a-zA-Z0-9]+$
                              type: string
                bootstrap:
                  description: Initial data. The database, owner and locale are immutable.
                  type: object
                  x-kubernetes-validations:
                    - fieldPath: .database
                      message: 'database cannot be postgres, template0, template1 or pgbouncer, nor begin with matriarch_restore_,
                        because these names are reserved: choose another name'
                      rule: '!has(self.database) || !(self.database in [''postgres'', ''template0'', ''template1'', ''pgbouncer'']
                        || self.database.startsWith(''matriarch_restore_''))'
                    - fieldPath: .owner
                      message: 'owner cannot be postgres, public, none, current_user, current_role or session_user, nor begin
                        with pg_ or matriarch_, because PostgreSQL and Matriarch reserve these names: choose another name'
                      rule: '!has(self.owner) || !(self.owner in [''postgres'', ''public'', ''none'', ''current_user'', ''current_role'',
                        ''session_user''] || self.owner.startsWith(''pg_'') || self.owner.startsWith(''matriarch_''))'
                    - fieldPath: .fromFolder
                      message: 'fromFolder contradicts fromStore Never: remove one of them'
                      rule: '!has(self.fromFolder) || !has(self.fromStore) || self.fromStore != ''Never'''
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
                      description: Sort order and character classes, such as `de_DE.UTF-8`, or `de-DE` with ICU. By default,
                        text sorts by code point.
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
                    fromStore:
                      description: Restores a new cluster to the latest point that an earlier one with the same name and namespace
                        left in its stores. If there is none, the default `IfPresent` starts empty and `Required` waits. `Never`
                        starts empty without looking. SQLite, multi-primary and sharded clusters accept only `Never`, and
                        otherwise wait for a Restore if there is an earlier cluster. Ignored once the cluster has volumes.
                      enum:
                        - IfPresent
                        - Required
                        - Never
                      type: string
                    fromFolder:
                      description: 'Chooses among several candidates, such as `prod/orders-7412345678901234567`. It applies
                        once: after another loss, the restored cluster''s own backups are used.'
                      maxLength: 128
                      pattern: ^[-a-z0-9]+/[-a-z0-9]+-[0-9]+$
                      type: string
                pooler:
                  description: PgBouncer pooling. Off by default.
                  type: object
                  x-kubernetes-validations:
                    - message: minConnections (default 2) must not exceed maxConnections (default 10)
                      rule: '(has(self.minConnections) ? self.minConnections : 2) <= (has(self.maxConnections) ? self.maxConnections
                        : 10)'
                  properties:
                    mode:
                      description: '`rw` (default) routes to the primary and `ro` to the replicas. `both` creates both.'
                      enum:
                        - rw
                        - ro
                        - both
                      type: string
                    instances:
                      description: Pods per pooler. Defaults to 2.
                      maximum: 9
                      minimum: 1
                      type: integer
                    poolMode:
                      description: When a server connection returns to its pool. Defaults to `transaction`, the only mode
                        in which a switchover causes no client errors.
                      enum:
                        - transaction
                        - session
                      type: string
                    resetSessions:
                      description: In `transaction` mode, discards the session's state after every transaction, so that no
                        client inherits another's settings, role or temporary tables. Defaults to true.
                      type: boolean
                    minConnections:
                      description: Minimum connections of an active pool. Defaults to 2.
                      maximum: 1000
                      minimum: 0
                      type: integer
                    maxConnections:
                      description: Maximum connections per pool. Defaults to 10.
                      maximum: 1000
                      minimum: 1
                      type: integer
                    maxClients:
                      description: Maximum clients per Pod. Defaults to 1000.
                      maximum: 50000
                      minimum: 1
                      type: integer
                    acquireTimeoutMilliseconds:
                      description: How long a client waits for a connection, including during a pause. Defaults to 30000,
                        or `pauseTimeoutMilliseconds` + 10000 if larger.
                      maximum: 86400000
                      minimum: 100
                      type: integer
                    connectTimeoutMilliseconds:
                      description: Timeout for connecting to the server. Defaults to 30000.
                      maximum: 86400000
                      minimum: 100
                      type: integer
                    idleTimeoutMilliseconds:
                      description: Idle time after which connections above the minimum are closed. Defaults to 30000.
                      maximum: 86400000
                      minimum: 100
                      type: integer
                    lifetimeMilliseconds:
                      description: Age after which an unused connection is closed. Defaults to 3600000.
                      maximum: 86400000
                      minimum: 100
                      type: integer
                    pauseTimeoutMilliseconds:
                      description: How long a switchover queues new transactions and waits for open ones. Any still open then
                        fail. Defaults to 3000. Of no benefit in `session` mode.
                      maximum: 30000
                      minimum: 100
                      type: integer
                    parameters:
                      description: 'PgBouncer settings: `application_name_add_host`, `cancel_wait_timeout`, `client_idle_timeout`,
                        `client_login_timeout`, `default_pool_size`, `idle_transaction_timeout`, `ignore_startup_parameters`,
                        `log_connections`, `log_disconnections`, `log_pooler_errors`, `log_stats`, `max_client_conn`, `max_db_connections`,
                        `max_prepared_statements`, `max_user_connections`, `min_pool_size`, `query_timeout`, `query_wait_timeout`,
                        `reserve_pool_size`, `reserve_pool_timeout`, `server_check_delay`, `server_connect_timeout`, `server_fast_close`,
                        `server_idle_timeout`, `server_lifetime`, `server_round_robin`, `stats_period`, `track_extra_parameters`.'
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
                    resources:
                      description: Compute resources of each pooler container.
                      type: object
                      x-kubernetes-validations:
                        - message: 'a request is above its limit: lower the request or raise the limit'
                          rule: '!has(self.requests) || !has(self.limits) || [''cpu'', ''memory'', ''ephemeral-storage''].all(n,
                            !(n in self.requests) || !(n in self.limits) || !isQuantity(string(self.requests[n])) || !isQuantity(string(self.limits[n]))
                            || quantity(string(self.requests[n])).compareTo(quantity(string(self.limits[n]))) <= 0)'
                      properties:
                        requests:
                          description: 'Defaults to `cpu: 50m` and `memory: 64Mi`.'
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
                          description: No limits by default.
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
                      description: Replaces `spec.scheduling` for poolers. By default they inherit it, except for `spread`
                        and Pod affinity.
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
                                            - message: 'values do not fit the operator: give In and NotIn at least one, Gt
                                                and Lt one integer, and the others none'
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
                                            - message: 'values do not fit the operator: give In and NotIn at least one, Gt
                                                and Lt one integer, and the others none'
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
                                            - message: 'values do not fit the operator: give In and NotIn at least one, and
                                                the others none'
                                              rule: (has(self.values) && self.values.size() > 0) == (self.operator in ['In',
                                                'NotIn'])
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
                                            - message: 'values do not fit the operator: give In and NotIn at least one, and
                                                the others none'
                                              rule: (has(self.values) && self.values.size() > 0) == (self.operator in ['In',
                                                'NotIn'])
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
                                description: Defaults to `preferred`. With `required`, an instance without a free domain stays
                                  Pending.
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
                backup:
                  description: Backup settings of the cluster.
                  required:
                    - stores
                  type: object
                  x-kubernetes-validations:
                    - fieldPath: .jobMemory
                      message: 'jobMemory must be at least 256Mi, the minimum for every Job: set a larger value, such as 2Gi,
                        or remove it'
                      rule: '!has(self.jobMemory) || !self.jobMemory.matches(r''^(\d+(\.\d+)?|\.\d+)([eE][-+]?\d{1,2}|m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$'')
                        || quantity(self.jobMemory).compareTo(quantity(''256Mi'')) >= 0'
                    - fieldPath: .walArchive.store
                      message: 'walArchive.store must name an s3, gcs or azure store in stores: every instance writes to the
                        archive, and they cannot all mount one volume'
                      rule: '!has(self.walArchive) || (has(self.walArchive.enabled) && !self.walArchive.enabled) || (has(self.walArchive.store)
                        ? self.stores.exists(s, s.name == self.walArchive.store && !has(s.local)) : size(self.stores) > 0
                        && !has(self.stores[0].local))'
                    - fieldPath: .shipping.store
                      message: 'shipping needs a store: set shipping.store to the name of one in stores'
                      rule: '!has(self.shipping) || self.stores.exists(s, s.name == (has(self.shipping.store) ? self.shipping.store
                        : self.stores[0].name))'
                    - fieldPath: .shipping.store
                      message: 'Litestream deletes old files with the store''s credentials, and supports neither deleteCredentials,
                        objectLock nor a custom https endpoint for gcs: ship to another store'
                      rule: '!has(self.shipping) || !has(self.shipping.unencrypted) || (has(self.shipping.method) && self.shipping.method
                        == ''pages'') || !self.stores.exists(s, s.name == (has(self.shipping.store) ? self.shipping.store
                        : self.stores[0].name) && (has(s.s3) ? has(s.s3.deleteCredentials) || has(s.s3.objectLock) : has(s.gcs)
                        && has(s.gcs.endpoint) && s.gcs.endpoint.startsWith(''https:'')))'
                    - fieldPath: .shipping.store
                      message: 'Litestream does not support an azure store: set shipping.method to pages, or use another store'
                      rule: '!has(self.shipping) || !has(self.shipping.unencrypted) || (has(self.shipping.method) && self.shipping.method
                        == ''pages'') || !self.stores.exists(s, s.name == (has(self.shipping.store) ? self.shipping.store
                        : self.stores[0].name) && has(s.azure))'
                  properties:
                    stores:
                      description: Backup stores. The first is the default.
                      maxItems: 8
                      type: array
                      x-kubernetes-list-map-keys:
                        - name
                      x-kubernetes-list-type: map
                      items:
                        description: A backup store, optionally with its own key. Set exactly one of `s3`, `gcs`, `azure`
                          and `local`.
                        required:
                          - name
                        type: object
                        x-kubernetes-validations:
                          - message: set exactly one of s3, gcs, azure and local
                            rule: '[has(self.s3), has(self.gcs), has(self.azure), has(self.local)].filter(x, x).size() ==
                              1'
                          - fieldPath: .encryption
                            message: 'the store''s encryption names no key: set its keySecret, or remove encryption to use
                              the key of spec.backup.encryption'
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
                                    description: '`Compliance` binds even the account owner. `Governance` can be bypassed
                                      with permission.'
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
                                message: 'Google does not allow bucket names that begin with goog or contain google: name
                                  an existing bucket'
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
                          encryption:
                            description: Overrides `spec.backup.encryption` for backups and WAL in this store.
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
                                    description: Secret key that holds 32 random bytes in base64, or `passphrase:TEXT`. Defaults
                                      to `key`.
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
                              description: Secret key that holds 32 random bytes in base64, or `passphrase:TEXT`. Defaults
                                to `key`.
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
                      description: How a physical backup reads the files. `connection` (default) works with any storage. `volume`
                        costs less CPU, but mounts a running instance's volume a second time.
                      enum:
                        - connection
                        - volume
                      type: string
                    walArchive:
                      description: Continuous archiving. If unset, it starts with the first physical Backup to the first store,
                        provided that store is not `local`.
                      type: object
                      x-kubernetes-validations:
                        - fieldPath: .maxRate
                          message: 'maxRate is in bytes per second and must be at least 1Mi: at a lower rate, archiving cannot
                            keep up with writes'
                          rule: '!has(self.maxRate) || !self.maxRate.matches(r''^(\d+(\.\d+)?|\.\d+)([eE][-+]?\d{1,2}|m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$'')
                            || quantity(self.maxRate).compareTo(quantity(''1Mi'')) >= 0'
                      properties:
                        enabled:
                          description: '`false` disables archiving. Changing to or from `false` causes a rolling update with
                            a switchover.'
                          type: boolean
                        store:
                          description: An `s3`, `gcs` or `azure` store in `stores`. Defaults to the first; once archiving
                            has worked there, reordering `stores` has no effect.
                          maxLength: 40
                          minLength: 1
                          pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                          type: string
                        maxRate:
                          description: Upload limit per instance in bytes per second, such as `20Mi`. Unlimited by default.
                            It must exceed the average WAL rate, or the volumes fill up.
                          maxLength: 32
                          minLength: 1
                          type: string
                          x-kubernetes-validations:
                            - message: must be a size such as 10Gi or 500Mi, without a space or a final B
                              rule: self.matches(r'^(\d+(\.\d+)?|\.\d+)([eE][-+]?\d{1,2}|m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$')
                        recoveryWindowDays:
                          description: Days for which WAL, and the base backup it needs, are kept. Defaults to 30. WAL that
                            a backup needs is kept longer.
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
                          description: '`required` (default) refuses a store without conditional writes, such as Garage or
                            Backblaze B2. `optional` accepts it, although two copies of the cluster that share a folder could
                            then overwrite each other''s WAL.'
                          enum:
                            - required
                            - optional
                          type: string
                    shipping:
                      description: For SQLite only. Changes are shipped every `replication.syncIntervalMilliseconds`. If unset,
                        a cluster that was created by release 0.8 or later ships pages to its first bucket, unless `walArchive.enabled`
                        is false.
                      type: object
                      x-kubernetes-validations:
                        - fieldPath: .unencrypted
                          message: 'Litestream cannot encrypt: set method to pages, or unencrypted to i-accept-plaintext-backups'
                          rule: has(self.unencrypted) || !has(self.method) || self.method == 'pages'
                      properties:
                        method:
                          description: '`pages` stores changed pages, encrypted like the backups. `litestream` costs less
                            CPU for a busy file of several GB, but cannot encrypt. Defaults to `pages`, unless `unencrypted`
                            is set.'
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
                      description: Minimum memory limit of backup and restore Jobs, such as `2Gi` for rows over 50 MB of text.
                        The default grows with database size, from 256Mi.
                      maxLength: 32
                      minLength: 1
                      type: string
                      x-kubernetes-validations:
                        - message: must be a size such as 10Gi or 500Mi, without a space or a final B
                          rule: self.matches(r'^(\d+(\.\d+)?|\.\d+)([eE][-+]?\d{1,2}|m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$')
                    stallTimeoutSeconds:
                      description: 'How long a Migration or an in-place Restore keeps clients stopped for a backup that makes
                        no progress. It then fails, and changes nothing. Default: 90.'
                      maximum: 86400
                      minimum: 10
                      type: integer
                monitoring:
                  description: Metrics, history and insights of each instance.
                  type: object
                  properties:
                    enabled:
                      description: Defaults to true.
                      type: boolean
                    queries:
                      description: Your own metrics. PostgreSQL only.
                      maxItems: 32
                      type: array
                      x-kubernetes-list-map-keys:
                        - name
                      x-kubernetes-list-type: map
                      items:
                        description: A query whose result is exported. Each column that is not a label becomes the metric
                          `<name>_<column>`.
                        required:
                          - name
                          - query
                        type: object
                        properties:
                          name:
                            description: The prefix of its metrics.
                            maxLength: 63
                            minLength: 1
                            pattern: ^[a-zA-Z][a-zA-Z0-9_]*$
                            type: string
                          query:
                            description: One statement. It runs read-only, with the privileges of the application's owner.
                            maxLength: 4096
                            minLength: 1
                            type: string
                          database:
                            description: Defaults to the application database.
                            maxLength: 63
                            minLength: 1
                            type: string
                          labels:
                            description: The columns that become labels.
                            maxItems: 8
                            type: array
                            x-kubernetes-list-type: atomic
                            items:
                              maxLength: 63
                              minLength: 1
                              pattern: ^[a-zA-Z][a-zA-Z0-9_]*$
                              type: string
                          type:
                            description: Defaults to `gauge`.
                            enum:
                              - gauge
                              - counter
                            type: string
                autoscaling:
                  description: Automatic scaling, from the history that `monitoring` collects.
                  type: object
                  properties:
                    storage:
                      description: Grows the volumes before they are full. The StorageClass must allow expansion.
                      required:
                        - maxSize
                      type: object
                      properties:
                        maxSize:
                          description: The volumes never grow beyond this.
                          maxLength: 32
                          minLength: 1
                          type: string
                          x-kubernetes-validations:
                            - message: must be a size such as 10Gi or 500Mi, without a space or a final B
                              rule: self.matches(r'^(\d+(\.\d+)?|\.\d+)([eE][-+]?\d{1,2}|m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$')
                        thresholdPercent:
                          description: Grows when this much is in use, or is forecast to be within 24 hours. Defaults to 80.
                          maximum: 95
                          minimum: 10
                          type: integer
                        cooldownMinutes:
                          description: The least time between two expansions. Defaults to 360, which some cloud providers
                            require.
                          maximum: 10080
                          minimum: 1
                          type: integer
                    replicas:
                      description: Adds read replicas to `instances`, which is the minimum. They take no part in the quorum.
                      required:
                        - maxInstances
                      type: object
                      properties:
                        maxInstances:
                          description: The most instances, including the primary.
                          maximum: 9
                          minimum: 3
                          type: integer
                        connectionsPerReplica:
                          description: The connections that one replica should serve. Defaults to half of `max_connections`.
                          maximum: 100000
                          minimum: 1
                          type: integer
                        cpuPerReplica:
                          description: The CPU that one replica should use, such as `2` or `500m`. By default, only connections
                            count.
                          allOf:
                            - anyOf:
                                - enum:
                                    - a quantity such as 500m, 2 or 4Gi; quote a fraction, as in '0.5'
                                - minimum: 0
                                  multipleOf: 1
                                  pattern: ^(\d+(\.\d+)?|\.\d+)([eE][-+]?\d{1,2}|m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$
                          maxLength: 32
                          x-kubernetes-int-or-string: true
                        scaleDownMinutes:
                          description: How long the load must stay low before a replica is removed. Defaults to 15.
                          maximum: 360
                          minimum: 1
                          type: integer
                    resources:
                      description: '`Recommend` shows CPU and memory requests in the status. `Apply` also sets them, in the
                        window of the cluster''s MaintenanceSchedule.'
                      enum:
                        - Recommend
                        - Apply
                      type: string
                cache:
                  description: A Valkey cache beside the database. Off by default.
                  type: object
                  x-kubernetes-validations:
                    - fieldPath: .memory
                      message: 'memory must be 8Mi or more: include a unit, as in 256Mi'
                      rule: '!has(self.memory) || !self.memory.matches(r''^(\d+(\.\d+)?|\.\d+)([eE][-+]?\d{1,2}|m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$'')
                        || quantity(self.memory).compareTo(quantity(''8Mi'')) >= 0'
                  properties:
                    memory:
                      description: Memory for keys and values. Defaults to `128Mi`. The container gets a quarter more, plus
                        32Mi.
                      maxLength: 32
                      minLength: 1
                      type: string
                      x-kubernetes-validations:
                        - message: must be a size such as 10Gi or 500Mi, without a space or a final B
                          rule: self.matches(r'^(\d+(\.\d+)?|\.\d+)([eE][-+]?\d{1,2}|m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$')
                    evictionPolicy:
                      description: Which keys are removed when the memory is full. Defaults to `allkeys-lru`.
                      enum:
                        - allkeys-lru
                        - allkeys-lfu
                        - volatile-lru
                        - volatile-ttl
                        - noeviction
                      type: string
                objectives:
                  description: Optional RPO and RTO targets, which are compared with measured values.
                  type: object
                  properties:
                    rpo:
                      description: 'Acceptable data loss: `user-data` (5 min), `project-data` (15 min), `analytics` (1 h).'
                      maxLength: 16
                      pattern: ^(user-data|project-data|analytics|[1-9][0-9]{0,5}[smhd]([0-9]{1,2}[smh]){0,3})$
                      type: string
                    rto:
                      description: 'Acceptable restore time: `critical` (15 min), `important` (1 h), `non-critical` (4 h).'
                      maxLength: 16
                      pattern: ^(critical|important|non-critical|[1-9][0-9]{0,5}[smhd]([0-9]{1,2}[smh]){0,3})$
                      type: string
                deletionPolicy:
                  description: What happens to volumes, credentials and the CA when this resource is deleted. Defaults to
                    `Retain`. Stored backups and their key are always kept.
                  enum:
                    - Retain
                    - Delete
                  type: string
                image:
                  description: Custom PostgreSQL image, built from the default one. It must have the libraries and locales
                    named in `parameters`, or PostgreSQL fails to start; this is not checked.
                  maxLength: 512
                  minLength: 1
                  type: string
                imagePullSecrets:
                  description: Image pull Secrets.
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
                  description: Annotations for the instance and Job ServiceAccounts, such as `eks.amazonaws.com/role-arn`
                    for stores without `credentials`. A change causes a rolling update.
                  maxProperties: 16
                  type: object
                  additionalProperties:
                    maxLength: 1024
                    type: string
                metadata:
                  description: Labels and annotations for the cluster's objects. Later entries win. A change restarts nothing.
                  maxItems: 8
                  type: array
                  x-kubernetes-list-type: atomic
                  items:
                    description: Labels and annotations for some of the cluster's objects.
                    type: object
                    x-kubernetes-validations:
                      - message: 'a key is invalid: use the form example.com/team'
                        rule: (!has(self.labels) || self.labels.all(k, k.matches('^([-a-z0-9.]+/)?[A-Za-z0-9]([-A-Za-z0-9_.]{0,61}[A-Za-z0-9])?$')))
                          && (!has(self.annotations) || self.annotations.all(k, k.matches('^([-a-z0-9.]+/)?[A-Za-z0-9]([-A-Za-z0-9_.]{0,61}[A-Za-z0-9])?$')))
                      - message: 'a key is reserved (see docs/cluster/production.md): remove it'
                        rule: (!has(self.labels) || self.labels.all(k, !k.matches('^((matriarch.dev|batch.kubernetes.io)/.*|app.kubernetes.io/(name|instance|component|managed-by)|sidecar.istio.io/inject|istio.io/dataplane-mode|pod-template-hash|job-name|controller-uid)$')))
                          && (!has(self.annotations) || self.annotations.all(k, !k.matches('^(matriarch.dev/|linkerd.io/inject$|argocd.argoproj.io/sync-options|(pv|volume|volume.beta).kubernetes.io/|.*security.(alpha|beta).kubernetes.io/|k8s.v1.cni.cncf.io/)')))
                      - message: 'an entry with secret applies to that Secret alone: move service and kinds to another entry'
                        rule: '!has(self.secret) || !has(self.service) && (!has(self.kinds) || ''Secret'' in self.kinds)'
                      - message: 'an entry with pods applies to those Pods alone: move service, secret and kinds to another
                          entry'
                        rule: '!has(self.pods) || !has(self.service) && !has(self.secret) && (!has(self.kinds) || ''Pod''
                          in self.kinds)'
                    properties:
                      kinds:
                        description: Defaults to all four. `Pod` covers instances, poolers and Jobs.
                        maxItems: 4
                        minItems: 1
                        type: array
                        x-kubernetes-list-type: set
                        items:
                          enum:
                            - Pod
                            - Service
                            - PersistentVolumeClaim
                            - Secret
                          type: string
                      service:
                        description: Restricts the entry to the Service `<cluster>-<service>`.
                        enum:
                          - rw
                          - ro
                          - r
                          - pooler-rw
                          - pooler-ro
                          - home
                        type: string
                      secret:
                        description: Restricts the entry to the Secret `<cluster>-<secret>`.
                        enum:
                          - app
                          - superuser
                        type: string
                      pods:
                        description: Restricts the entry to these Pods. Only an entry with `jobs` overrides the eviction annotations
                          of Jobs.
                        enum:
                          - instances
                          - jobs
                        type: string
                      labels:
                        description: Labels to add.
                        maxProperties: 32
                        type: object
                        additionalProperties:
                          maxLength: 63
                          pattern: ^([A-Za-z0-9]([-A-Za-z0-9_.]{0,61}[A-Za-z0-9])?)?$
                          type: string
                      annotations:
                        description: Annotations to add.
                        maxProperties: 32
                        type: object
                        additionalProperties:
                          maxLength: 4096
                          type: string
                services:
                  description: The types of single Services.
                  maxItems: 5
                  type: array
                  x-kubernetes-list-map-keys:
                    - name
                  x-kubernetes-list-type: map
                  items:
                    description: The settings of the Service `<cluster>-<name>`.
                    required:
                      - name
                    type: object
                    x-kubernetes-validations:
                      - fieldPath: .loadBalancerSourceRanges
                        message: 'loadBalancerSourceRanges restricts only a load balancer: set type: LoadBalancer, or remove
                          it'
                        rule: '!has(self.loadBalancerSourceRanges) || (has(self.type) && self.type == ''LoadBalancer'')'
                    properties:
                      name:
                        description: The end of the Service's name.
                        enum:
                          - rw
                          - ro
                          - r
                          - pooler-rw
                          - pooler-ro
                          - home
                        type: string
                      type:
                        description: Defaults to `ClusterIP`.
                        enum:
                          - ClusterIP
                          - NodePort
                          - LoadBalancer
                        type: string
                      loadBalancerSourceRanges:
                        description: Client networks that the load balancer admits, such as `203.0.113.0/24`. Defaults to
                          all.
                        maxItems: 32
                        type: array
                        x-kubernetes-list-type: atomic
                        items:
                          maxLength: 43
                          pattern: ^[0-9a-fA-F.:]+/[0-9]{1,3}$
                          type: string
                env:
                  description: Environment variables of instances and Jobs, such as `HTTPS_PROXY`. A change causes a rolling
                    update.
                  maxItems: 32
                  type: array
                  x-kubernetes-list-map-keys:
                    - name
                  x-kubernetes-list-type: map
                  items:
                    description: An environment variable, as in a Pod.
                    required:
                      - name
                    type: object
                    properties:
                      name:
                        description: The name.
                        maxLength: 128
                        pattern: ^[A-Za-z_][A-Za-z0-9_]*$
                        type: string
                      value:
                        description: The value.
                        maxLength: 8192
                        type: string
                      valueFrom:
                        description: Where the value comes from.
                        type: object
                        x-kubernetes-validations:
                          - message: 'valueFrom needs one source: set either secretKeyRef or configMapKeyRef'
                            rule: has(self.secretKeyRef) != has(self.configMapKeyRef)
                        properties:
                          secretKeyRef:
                            description: A key of an object in the same namespace.
                            required:
                              - name
                              - key
                            type: object
                            properties:
                              name:
                                description: The object.
                                maxLength: 253
                                minLength: 1
                                pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
                                type: string
                              key:
                                description: The key.
                                maxLength: 253
                                minLength: 1
                                pattern: ^[-._a-zA-Z0-9]+$
                                type: string
                          configMapKeyRef:
                            description: A key of an object in the same namespace.
                            required:
                              - name
                              - key
                            type: object
                            properties:
                              name:
                                description: The object.
                                maxLength: 253
                                minLength: 1
                                pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
                                type: string
                              key:
                                description: The key.
                                maxLength: 253
                                minLength: 1
                                pattern: ^[-._a-zA-Z0-9]+$
                                type: string
                sidecars:
                  description: Extra containers of each instance. A change causes a rolling update.
                  maxItems: 4
                  type: array
                  x-kubernetes-list-map-keys:
                    - name
                  x-kubernetes-list-type: map
                  items:
                    description: A container beside each instance. It runs as user 999, without privileges or a ServiceAccount
                      token.
                    required:
                      - name
                      - image
                    type: object
                    x-kubernetes-validations:
                      - fieldPath: .name
                        message: 'the operator''s containers are named postgres, sqlite, litestream, copy-litestream: choose
                          another name'
                        rule: '!(self.name in [''postgres'', ''sqlite'', ''litestream'', ''copy-litestream''])'
                    properties:
                      name:
                        description: The container's name.
                        maxLength: 50
                        pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                        type: string
                      image:
                        description: The image.
                        maxLength: 512
                        minLength: 1
                        type: string
                      command:
                        description: Replaces the image's entrypoint.
                        maxItems: 64
                        type: array
                        x-kubernetes-list-type: atomic
                        items:
                          maxLength: 8192
                          type: string
                      args:
                        description: Arguments.
                        maxItems: 64
                        type: array
                        x-kubernetes-list-type: atomic
                        items:
                          maxLength: 8192
                          type: string
                      env:
                        description: Sidecars do not receive `spec.env`.
                        maxItems: 32
                        type: array
                        x-kubernetes-list-map-keys:
                          - name
                        x-kubernetes-list-type: map
                        items:
                          description: An environment variable, as in a Pod.
                          required:
                            - name
                          type: object
                          properties:
                            name:
                              description: The name.
                              maxLength: 128
                              pattern: ^[A-Za-z_][A-Za-z0-9_]*$
                              type: string
                            value:
                              description: The value.
                              maxLength: 8192
                              type: string
                            valueFrom:
                              description: Where the value comes from.
                              type: object
                              x-kubernetes-validations:
                                - message: 'valueFrom needs one source: set either secretKeyRef or configMapKeyRef'
                                  rule: has(self.secretKeyRef) != has(self.configMapKeyRef)
                              properties:
                                secretKeyRef:
                                  description: A key of an object in the same namespace.
                                  required:
                                    - name
                                    - key
                                  type: object
                                  properties:
                                    name:
                                      description: The object.
                                      maxLength: 253
                                      minLength: 1
                                      pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
                                      type: string
                                    key:
                                      description: The key.
                                      maxLength: 253
                                      minLength: 1
                                      pattern: ^[-._a-zA-Z0-9]+$
                                      type: string
                                configMapKeyRef:
                                  description: A key of an object in the same namespace.
                                  required:
                                    - name
                                    - key
                                  type: object
                                  properties:
                                    name:
                                      description: The object.
                                      maxLength: 253
                                      minLength: 1
                                      pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
                                      type: string
                                    key:
                                      description: The key.
                                      maxLength: 253
                                      minLength: 1
                                      pattern: ^[-._a-zA-Z0-9]+$
                                      type: string
                      ports:
                        description: Ports that it listens on.
                        maxItems: 8
                        type: array
                        x-kubernetes-list-map-keys:
                          - containerPort
                        x-kubernetes-list-type: map
                        items:
                          description: A TCP port.
                          required:
                            - containerPort
                          type: object
                          x-kubernetes-validations:
                            - fieldPath: .containerPort
                              message: 'the instance itself listens on 5432, 7080, 7431, 7432, 7443, 9187, 9188: choose another
                                port'
                              rule: '!(self.containerPort in [5432, 7080, 7431, 7432, 7443, 9187, 9188])'
                          properties:
                            name:
                              description: For a PodMonitor or a Service.
                              maxLength: 15
                              pattern: ^[a-z](-?[a-z0-9])*$
                              type: string
                            containerPort:
                              description: The port number.
                              maximum: 65535
                              minimum: 1
                              type: integer
                      resources:
                        description: Compute resources of a container.
                        type: object
                        properties:
                          requests:
                            description: 'Such as `cpu: 100m`.'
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
                            description: 'Such as `memory: 1Gi`.'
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
                      volumeMounts:
                        description: Volumes to mount.
                        maxItems: 8
                        type: array
                        x-kubernetes-list-map-keys:
                          - mountPath
                        x-kubernetes-list-type: map
                        items:
                          description: Mounts an entry of `spec.volumes`.
                          required:
                            - name
                            - mountPath
                          type: object
                          properties:
                            name:
                              description: The volume.
                              maxLength: 50
                              pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                              type: string
                            mountPath:
                              description: An absolute path.
                              maxLength: 256
                              pattern: ^/[^:]+$
                              type: string
                            readOnly:
                              description: Defaults to false.
                              type: boolean
                volumes:
                  description: Extra volumes of each instance. A change causes a rolling update.
                  maxItems: 8
                  type: array
                  x-kubernetes-list-map-keys:
                    - name
                  x-kubernetes-list-type: map
                  items:
                    description: An extra volume of each instance.
                    required:
                      - name
                    type: object
                    x-kubernetes-validations:
                      - message: a volume needs exactly one of configMap, secret, emptyDir, persistentVolumeClaim; hostPath
                          and other sources are refused, because they can reach the node
                        rule: '[has(self.configMap), has(self.secret), has(self.emptyDir), has(self.persistentVolumeClaim)].exists_one(given,
                          given)'
                    properties:
                      name:
                        description: The database container sees the volume at `/mnt/<name>`.
                        maxLength: 50
                        pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                        type: string
                      configMap:
                        description: A ConfigMap, with one file per key.
                        required:
                          - name
                        type: object
                        properties:
                          name:
                            description: The ConfigMap.
                            maxLength: 253
                            minLength: 1
                            pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
                            type: string
                      secret:
                        description: A Secret, with one file per key.
                        required:
                          - secretName
                        type: object
                        properties:
                          secretName:
                            description: The Secret.
                            maxLength: 253
                            minLength: 1
                            pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
                            type: string
                      emptyDir:
                        description: Scratch space that lasts as long as the Pod.
                        type: object
                        properties:
                          sizeLimit:
                            description: No limit by default.
                            maxLength: 32
                            minLength: 1
                            type: string
                            x-kubernetes-validations:
                              - message: must be a size such as 10Gi or 500Mi, without a space or a final B
                                rule: self.matches(r'^(\d+(\.\d+)?|\.\d+)([eE][-+]?\d{1,2}|m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$')
                      persistentVolumeClaim:
                        description: An existing PVC. Instances on several nodes need `ReadWriteMany` or `ReadOnlyMany`.
                        required:
                          - claimName
                        type: object
                        properties:
                          claimName:
                            description: The PVC.
                            maxLength: 253
                            minLength: 1
                            pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
                            type: string
                seLinuxOptions:
                  description: For all of the cluster's Pods, including Jobs. A change causes a rolling update.
                  required:
                    - level
                  type: object
                  properties:
                    level:
                      description: Such as `s0:c123,c456`. Pods that share a volume need the same level.
                      maxLength: 128
                      pattern: ^s[0-9]+(-s[0-9]+)?(:c[0-9]+([,.]c[0-9]+)*)?$
                      type: string
                jobResources:
                  description: Requests and limits of Jobs, merged over their defaults. The memory limit can only be raised.
                  type: object
                  properties:
                    requests:
                      description: 'Such as `cpu: 100m`.'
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
                      description: 'Such as `memory: 1Gi`.'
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
                upgradeRehearsal:
                  description: Resources of the temporary copy on which a major upgrade is rehearsed.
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
                hibernate:
                  description: Stops all instances, poolers and schedules, and keeps the data. Defaults to false.
                  type: boolean
            status:
              description: Observed state of the cluster.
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
                primary:
                  description: The instance that accepts writes.
                  type: string
                instances:
                  description: How many instances exist.
                  type: integer
                readyInstances:
                  type: integer
                volumeSize:
                  description: Largest request among the instance PVCs.
                  maxLength: 32
                  minLength: 1
                  type: string
                  x-kubernetes-validations:
                    - message: must be a size such as 10Gi or 500Mi, without a space or a final B
                      rule: self.matches(r'^(\d+(\.\d+)?|\.\d+)([eE][-+]?\d{1,2}|m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$')
                storage:
                  description: The `spec.storage` that was seen last, and the progress of a volume replacement.
                  type: object
                  properties:
                    size:
                      maxLength: 32
                      minLength: 1
                      type: string
                      x-kubernetes-validations:
                        - message: must be a size such as 10Gi or 500Mi, without a space or a final B
                          rule: self.matches(r'^(\d+(\.\d+)?|\.\d+)([eE][-+]?\d{1,2}|m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$')
                    storageClassName:
                      type: string
                    changingClass:
                      type: boolean
                    shrinkingFrom:
                      maxLength: 32
                      minLength: 1
                      type: string
                      x-kubernetes-validations:
                        - message: must be a size such as 10Gi or 500Mi, without a space or a final B
                          rule: self.matches(r'^(\d+(\.\d+)?|\.\d+)([eE][-+]?\d{1,2}|m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$')
                    temporaryInstance:
                      type: boolean
                awaitsVolumes:
                  description: True while a new cluster has no bound volume.
                  type: boolean
                architecture:
                  description: The CPU architecture that the instances stay on.
                  maxLength: 16
                  type: string
                bootstrap:
                  description: Where the initial data came from.
                  required:
                    - phase
                  type: object
                  properties:
                    phase:
                      description: 'Searching, then Empty, or Restoring, BackingUp and Restored. For a logical Restore: Restoring,
                        then Loaded.'
                      maxLength: 16
                      type: string
                    store:
                      type: string
                    folder:
                      description: The predecessor's folder.
                      type: string
                    method:
                      type: string
                    restore:
                      description: The Restore that provides the data.
                      type: string
                    restoreUid:
                      type: string
                    message:
                      maxLength: 2048
                      type: string
                    notRestored:
                      description: Later writes that the stores show, and that the cluster lacks.
                      type: string
                hibernation:
                  description: Progress of hibernating or waking.
                  required:
                    - state
                    - since
                  type: object
                  properties:
                    state:
                      description: Stopping, Hibernated or Waking.
                      maxLength: 16
                      type: string
                    since:
                      format: date-time
                      type: string
                majorUpgrade:
                  description: The running or the last major upgrade.
                  required:
                    - id
                    - fromVersion
                    - toVersion
                    - phase
                    - step
                    - startedAt
                    - stepStartedAt
                  type: object
                  properties:
                    id:
                      maxLength: 32
                      type: string
                    fromVersion:
                      maxLength: 16
                      type: string
                    toVersion:
                      maxLength: 16
                      type: string
                    phase:
                      description: Running, Complete, Failed or Cancelled.
                      maxLength: 16
                      type: string
                    step:
                      description: Check, BackUp, Rehearse, Wait, Stop, Upgrade, Start or BackUpAgain.
                      maxLength: 16
                      type: string
                    reason:
                      maxLength: 64
                      type: string
                    message:
                      maxLength: 1024
                      type: string
                    startedAt:
                      format: date-time
                      type: string
                    stepStartedAt:
                      format: date-time
                      type: string
                    stoppedAt:
                      description: When the instances were told to stop.
                      format: date-time
                      type: string
                    rehearsalSeconds:
                      type: integer
                    primaryDownSeconds:
                      description: The time from `stoppedAt` until the primary ran the new version. Writes may also wait for
                        a replica.
                      type: integer
                    epoch:
                      description: The epoch in which the instances were stopped.
                      format: int64
                      type: integer
                    retry:
                      description: The value of the annotation `matriarch.dev/retry-upgrade` at the start.
                      maxLength: 256
                      type: string
                    warnings:
                      description: pg_upgrade's warnings, and stored results that may differ on the new version. Set from
                        the rehearsal on.
                      type: array
                      x-kubernetes-list-type: atomic
                      items:
                        type: string
                selector:
                  description: Label selector of the instances' Pods, for the scale subresource.
                  type: string
                instanceStatuses:
                  maxItems: 9
                  type: array
                  x-kubernetes-list-map-keys:
                    - name
                  x-kubernetes-list-type: map
                  items:
                    description: Observed state of one instance.
                    required:
                      - name
                    type: object
                    properties:
                      name:
                        maxLength: 42
                        minLength: 3
                        pattern: ^[a-z]([-a-z0-9]*[a-z0-9])?-[1-9]$
                        type: string
                      role:
                        description: primary, replica or none.
                        maxLength: 32
                        type: string
                      state:
                        description: starting, initializing, cloning, rewinding, running, fenced, waiting, hibernated or unreachable.
                        maxLength: 32
                        type: string
                      ready:
                        type: boolean
                      plannedAbsence:
                        description: Set while it is not ready because it is being created, restarted or removed.
                        type: boolean
                      timeline:
                        format: int64
                        type: integer
                      lsn:
                        description: Last written (primary) or replayed (replica) LSN.
                        maxLength: 20
                        type: string
                      lagBytes:
                        format: int64
                        type: integer
                      lagSeconds:
                        type: number
                      summariesBehindBytes:
                        description: WAL not yet summarized for incremental backups; unset if the summarizer is off.
                        format: int64
                        type: integer
                      epoch:
                        format: int64
                        type: integer
                      incarnation:
                        maxLength: 64
                        type: string
                      voter:
                        description: Whether it counts toward the quorum and can be elected.
                        type: boolean
                      upstream:
                        description: The instance that it streams from.
                        maxLength: 42
                        minLength: 3
                        pattern: ^[a-z]([-a-z0-9]*[a-z0-9])?-[1-9]$
                        type: string
                      node:
                        maxLength: 253
                        type: string
                      address:
                        description: The IP address of its Pod.
                        maxLength: 45
                        type: string
                      connectionBackups:
                        description: Whether a physical backup can read it through a connection.
                        type: boolean
                      pendingRestart:
                        type: boolean
                      message:
                        maxLength: 1024
                        type: string
                effective:
                  description: Effective settings, with defaults applied.
                  type: object
                  properties:
                    engine:
                      type: string
                    version:
                      type: string
                    image:
                      type: string
                    mode:
                      type: string
                    sync:
                      description: Effective synchronous replication settings.
                      type: object
                      properties:
                        mode:
                          description: '`alone`, `quorum` or `async`.'
                          maxLength: 16
                          type: string
                        number:
                          type: integer
                        durability:
                          maxLength: 16
                          type: string
                    reads:
                      type: string
                    failover:
                      description: The failover timeouts.
                      type: object
                      properties:
                        stallTimeout:
                          type: string
                        silenceTimeout:
                          type: string
                    healthCheck:
                      description: How often the controller polls each instance. Failover does not depend on it.
                      type: object
                      x-kubernetes-validations:
                        - message: 'timeoutMilliseconds (default 5000) must not exceed intervalMilliseconds (default 10000):
                            a probe must end before the next begins'
                          rule: '(has(self.timeoutMilliseconds) ? self.timeoutMilliseconds : 5000) <= (has(self.intervalMilliseconds)
                            ? self.intervalMilliseconds : 10000)'
                      properties:
                        intervalMilliseconds:
                          description: Defaults to 10000.
                          maximum: 600000
                          minimum: 1000
                          type: integer
                        timeoutMilliseconds:
                          description: Defaults to 5000. Capped at 10000, so that a lost node does not delay other checks.
                          maximum: 60000
                          minimum: 100
                          type: integer
                    syncIntervalMilliseconds:
                      type: integer
                    deletionPolicy:
                      type: string
                    database:
                      type: string
                    owner:
                      type: string
                    backupStore:
                      description: The default store for Backups.
                      type: string
                    backupKeySecret:
                      description: The Secret with that store's key.
                      type: string
                    pooler:
                      description: Effective pooler settings.
                      type: object
                      properties:
                        mode:
                          maxLength: 16
                          type: string
                        instances:
                          type: integer
                        poolMode:
                          maxLength: 16
                          type: string
                        minConnections:
                          type: integer
                        maxConnections:
                          type: integer
                        maxClients:
                          type: integer
                        acquireTimeoutMilliseconds:
                          type: integer
                        connectTimeoutMilliseconds:
                          type: integer
                        idleTimeoutMilliseconds:
                          type: integer
                        lifetimeMilliseconds:
                          type: integer
                        pauseTimeoutMilliseconds:
                          type: integer
                endpoints:
                  description: Host names within the Kubernetes cluster.
                  type: object
                  properties:
                    home:
                      description: The `homeWriter` of a multi-primary cluster. Applications should use it instead of `write`.
                      type: string
                    write:
                      description: The primary.
                      type: string
                    read:
                      description: The replicas. It has no endpoints without one.
                      type: string
                    any:
                      description: Every ready instance.
                      type: string
                    pooledWrite:
                      description: The primary, through the pooler.
                      type: string
                    pooledRead:
                      description: Replicas, through the pooler.
                      type: string
                    secret:
                      description: The Secret with the application's credentials.
                      type: string
                leadership:
                  description: Informational copy of the Lease, which is authoritative.
                  type: object
                  properties:
                    epoch:
                      format: int64
                      type: integer
                    holder:
                      type: string
                    mode:
                      maxLength: 16
                      type: string
                    voters:
                      maxItems: 9
                      type: array
                      x-kubernetes-list-type: atomic
                      items:
                        type: string
                    number:
                      type: integer
                timeline:
                  format: int64
                  type: integer
                postgresVersion:
                  description: The running version, including the minor.
                  type: string
                systemIdentifier:
                  description: PostgreSQL's system identifier, or the ID of a SQLite volume. The cluster never starts on data
                    with another.
                  type: string
                sqlite:
                  description: The SQLite file and its volume.
                  type: object
                  properties:
                    claimName:
                      description: The PersistentVolumeClaim that the application mounts.
                      type: string
                    mountPath:
                      description: Where the application must mount it for `DATABASE_URL` to be valid.
                      type: string
                    version:
                      description: The SQLite version that checks and backs up the file.
                      type: string
                    sizeBytes:
                      description: Size of the database file and its WAL.
                      format: int64
                      type: integer
                    freeBytes:
                      description: Free space on the volume.
                      format: int64
                      type: integer
                    checkedAt:
                      description: End of the last integrity check.
                      format: date-time
                      type: string
                    shipsByDefault:
                      description: Set for a cluster that was created by release 0.8 or later. See `spec.backup.shipping`.
                      type: boolean
                    shipping:
                      description: Continuous shipping; see also the condition `Shipping`.
                      type: object
                      properties:
                        store:
                          type: string
                        location:
                          description: The cluster's folder. The changes are in its subfolder `pages` or `litestream`.
                          type: string
                        encrypted:
                          description: Always false with Litestream.
                          type: boolean
                        recoveryWindowDays:
                          type: integer
                        shippedUntil:
                          description: Every commit before this time is in the store.
                          format: date-time
                          type: string
                autoscaling:
                  description: The autoscaler's decisions, which take the place of the spec's values.
                  type: object
                  properties:
                    volumeSize:
                      maxLength: 32
                      minLength: 1
                      type: string
                      x-kubernetes-validations:
                        - message: must be a size such as 10Gi or 500Mi, without a space or a final B
                          rule: self.matches(r'^(\d+(\.\d+)?|\.\d+)([eE][-+]?\d{1,2}|m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$')
                    grownAt:
                      format: date-time
                      type: string
                    instances:
                      type: integer
                    scaledAt:
                      format: date-time
                      type: string
                    recommended:
                      description: CPU and memory requests that fit the last seven days.
                      maxProperties: 2
                      type: object
                      additionalProperties:
                        type: string
                    requests:
                      description: The recommendation that is applied.
                      maxProperties: 2
                      type: object
                      additionalProperties:
                        type: string
                topology:
                  description: The members of a multi-primary or sharded cluster.
                  required:
                    - mode
                  type: object
                  properties:
                    mode:
                      description: multi-primary or sharded.
                      maxLength: 16
                      type: string
                    engine:
                      description: pglogical, citus or fdw.
                      maxLength: 16
                      type: string
                    homeWriter:
                      description: The writer that is the home now. It differs from the spec until a move has finished.
                      maxLength: 8
                      type: string
                    members:
                      maxItems: 33
                      type: array
                      x-kubernetes-list-map-keys:
                        - name
                      x-kubernetes-list-type: map
                      items:
                        description: One writer, coordinator or shard.
                        required:
                          - name
                          - cluster
                          - role
                          - state
                          - ready
                        type: object
                        properties:
                          name:
                            description: Such as `w1`, `co` or `s2`.
                            maxLength: 8
                            type: string
                          cluster:
                            description: Its DatabaseCluster.
                            type: string
                          role:
                            description: writer, coordinator or shard.
                            maxLength: 16
                            type: string
                          state:
                            description: Joining, Active or Leaving.
                            maxLength: 16
                            type: string
                          ready:
                            type: boolean
                          primary:
                            type: string
                          buckets:
                            description: How many buckets a shard holds.
                            type: integer
                          conflicts:
                            description: Conflicts that a writer has resolved.
                            format: int64
                            type: integer
                          clockSkewMilliseconds:
                            description: How far a writer's clock is ahead of the first writer's.
                            format: int64
                            type: integer
                    links:
                      maxItems: 6
                      type: array
                      x-kubernetes-list-type: atomic
                      items:
                        description: Replication from one writer to another.
                        required:
                          - source
                          - target
                          - up
                        type: object
                        properties:
                          source:
                            type: string
                          target:
                            type: string
                          up:
                            type: boolean
                          lagBytes:
                            format: int64
                            type: integer
                          lagMilliseconds:
                            format: int64
                            type: integer
                    linksBehindSince:
                      description: Since when a link has been down or late. A restore reads one writer, so the recovery point
                        stops here.
                      format: date-time
                      type: string
                    linksCurrentSince:
                      description: When all links had caught up again. Both times are removed once every writer has stored
                        its data until then.
                      format: date-time
                      type: string
                    archivedUntil:
                      description: The end of the writers' most recent WAL archive.
                      format: date-time
                      type: string
                    operation:
                      description: The operation in progress. Only one runs at a time.
                      required:
                        - type
                      type: object
                      properties:
                        type:
                          description: join, leave, rebalance, migrate, backup or repair.
                          maxLength: 16
                          type: string
                        subject:
                          description: The member or the resource that it concerns.
                          maxLength: 300
                          type: string
                        startedAt:
                          format: date-time
                          type: string
                        message:
                          maxLength: 1024
                          type: string
                comparison:
                  description: Whether the writers of a multi-primary cluster have the same rows.
                  type: object
                  properties:
                    run:
                      description: The newest comparison or repair.
                      required:
                        - type
                        - request
                        - phase
                        - startedAt
                      type: object
                      properties:
                        type:
                          description: compare or repair.
                          maxLength: 16
                          type: string
                        request:
                          description: The value of the annotation that requested it, or its scheduled time.
                          maxLength: 100
                          type: string
                        source:
                          description: The writer whose rows a repair keeps.
                          maxLength: 100
                          type: string
                        phase:
                          description: Waiting, BackingUp, Running, Complete or Failed.
                          maxLength: 16
                          type: string
                        reason:
                          maxLength: 64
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
                        backups:
                          description: The writers' Backups from before a repair.
                          maxItems: 3
                          type: array
                          x-kubernetes-list-type: atomic
                          items:
                            type: string
                        job:
                          type: string
                        activeAt:
                          description: When a repair's Pod was last seen running, to the minute.
                          format: date-time
                          type: string
                    result:
                      description: The result of the last comparison that finished.
                      required:
                        - comparedAt
                        - tables
                        - divergentTables
                        - divergentRows
                        - orphanedRows
                      type: object
                      properties:
                        comparedAt:
                          format: date-time
                          type: string
                        tables:
                          type: integer
                        divergentTables:
                          type: integer
                        divergentRows:
                          format: int64
                          type: integer
                        orphanedRows:
                          format: int64
                          type: integer
                        findings:
                          description: The first ten. The Job's log has all.
                          maxItems: 10
                          type: array
                          x-kubernetes-list-type: atomic
                          items:
                            description: Rows of one table that need attention.
                            required:
                              - table
                              - type
                              - rows
                            type: object
                            properties:
                              table:
                                maxLength: 127
                                type: string
                              type:
                                description: Different, Missing, Orphaned, or Definition if the table itself differs.
                                maxLength: 16
                                type: string
                              rows:
                                format: int64
                                type: integer
                              writer:
                                description: The writer that lacks the rows, or has the orphans.
                                maxLength: 8
                                type: string
                              constraint:
                                description: The foreign key that the orphans violate.
                                maxLength: 63
                                minLength: 1
                                type: string
                    lastScheduledAt:
                      format: date-time
                      type: string
                backup:
                  description: Backup state, written only by the backup reconciler.
                  type: object
                  properties:
                    lastBackup:
                      description: The newest complete Backup.
                      type: string
                    lastBackupName:
                      description: Its file name in the store.
                      type: string
                    coveredUntil:
                      description: When the newest good backup started.
                      format: date-time
                      type: string
                    lastSuccessAt:
                      format: date-time
                      type: string
                    lastFailureAt:
                      format: date-time
                      type: string
                    nextRun:
                      description: When the next scheduled backup starts.
                      format: date-time
                      type: string
                    schedule:
                      description: One of the cluster's BackupSchedules. A Restore from it reads the WAL archive, also without
                        Backup resources.
                      type: string
                    restoreProvedAt:
                      description: When a drill last passed.
                      format: date-time
                      type: string
                    store:
                      type: string
                    keyId:
                      description: ID of the default store's encryption key (not secret).
                      type: string
                    stores:
                      description: Observed state of each store.
                      maxItems: 8
                      type: array
                      x-kubernetes-list-map-keys:
                        - name
                      x-kubernetes-list-type: map
                      items:
                        description: A store as observed by the last Job.
                        required:
                          - name
                        type: object
                        properties:
                          name:
                            maxLength: 40
                            minLength: 1
                            pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                            type: string
                          place:
                            description: Store address. A change resets this entry.
                            type: string
                          revision:
                            description: Identifies the store's settings and the versions of its Secrets, not their values.
                            type: string
                          changedAt:
                            description: When `revision` changed, until the next check starts.
                            format: date-time
                            type: string
                          pinsRevision:
                            description: Identifies the pins that the last check copied to the store.
                            type: string
                          run:
                            type: integer
                          startedAt:
                            format: date-time
                            type: string
                          finishedAt:
                            format: date-time
                            type: string
                          failures:
                            type: integer
                          error:
                            type: string
                          accessError:
                            description: Why the store cannot be accessed, until a check or a backup succeeds.
                            type: string
                          lookedAt:
                            description: Last successful check.
                            format: date-time
                            type: string
                          backups:
                            type: integer
                          sequence:
                            description: Highest backup sequence number seen here.
                            format: int64
                            type: integer
                          newestBackup:
                            type: string
                          manifestSha256:
                            type: string
                          newestSegment:
                            type: string
                          lost:
                            description: What has disappeared from the store.
                            maxItems: 20
                            type: array
                            x-kubernetes-list-type: atomic
                            items:
                              type: string
                          lostSince:
                            format: date-time
                            type: string
                          accepted:
                            description: The `lostSince` that a user acknowledged.
                            type: string
                          acceptedSequence:
                            format: int64
                            type: integer
                          keyId:
                            description: ID of the key for new backups (not secret); unset if unencrypted.
                            type: string
                          otherKeys:
                            maxItems: 5
                            type: array
                            x-kubernetes-list-type: atomic
                            items:
                              description: A key that stored backups need but the store's Secret lacks.
                              required:
                                - keyId
                                - backups
                              type: object
                              properties:
                                keyId:
                                  maxLength: 16
                                  type: string
                                backups:
                                  description: Backups that need it.
                                  type: integer
                          wal:
                            description: Result of the last WAL expiry run.
                            type: object
                            properties:
                              step:
                                description: '`Nothing`, `Mark`, `Wait`, `Delete` or `Unmark`.'
                                type: string
                              goingFiles:
                                format: int64
                                type: integer
                              goingBytes:
                                format: int64
                                type: integer
                              keptFiles:
                                format: int64
                                type: integer
                              keptBytes:
                                format: int64
                                type: integer
                              keptFrom:
                                type: string
                              keptFor:
                                description: Why the oldest WAL is kept.
                                type: string
                              nextAt:
                                format: date-time
                                type: string
                              deletedFiles:
                                format: int64
                                type: integer
                              deletedBytes:
                                format: int64
                                type: integer
                              deletedAt:
                                format: date-time
                                type: string
                              frozen:
                                description: Why deletion is on hold.
                                type: string
                              frozenSince:
                                format: date-time
                                type: string
                              gaps:
                                description: The newest gaps that follow a retained physical backup, oldest first; unset if
                                  unknown.
                                maxItems: 3
                                type: array
                                x-kubernetes-list-type: atomic
                                items:
                                  description: A period that cannot be restored because archived WAL is missing.
                                  required:
                                    - since
                                    - lacking
                                  type: object
                                  properties:
                                    since:
                                      format: date-time
                                      type: string
                                    until:
                                      description: End of the first physical backup after the gap, if any.
                                      format: date-time
                                      type: string
                                    lacking:
                                      description: The missing files.
                                      type: string
                              gapsUnknown:
                                description: Why the gaps are unknown.
                                type: string
                              checkedAt:
                                format: date-time
                                type: string
                              windows:
                                description: The newest recoverable periods at `checkedAt`, by the upload times of their WAL.
                                maxItems: 4
                                type: array
                                x-kubernetes-list-type: atomic
                                items:
                                  description: A period to which the cluster can be recovered.
                                  required:
                                    - since
                                    - until
                                  type: object
                                  properties:
                                    since:
                                      format: date-time
                                      type: string
                                    until:
                                      format: date-time
                                      type: string
                              bases:
                                description: The oldest and the newest good physical backups that no gap follows.
                                maxItems: 4
                                type: array
                                x-kubernetes-list-type: atomic
                                items:
                                  description: The end of a good physical backup.
                                  required:
                                    - id
                                    - finishedAt
                                    - timeline
                                    - lsn
                                  type: object
                                  properties:
                                    id:
                                      type: string
                                    finishedAt:
                                      format: date-time
                                      type: string
                                    timeline:
                                      format: int64
                                      type: integer
                                    lsn:
                                      type: string
                              oldestBackupAt:
                                description: End of the oldest physical backup, which retains all later WAL.
                                format: date-time
                                type: string
                              oldestBackupSchedule:
                                type: string
                    archive:
                      description: The store used for WAL, remembered in case the spec names none.
                      required:
                        - store
                      type: object
                      properties:
                        store:
                          maxLength: 40
                          minLength: 1
                          pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                          type: string
                        proven:
                          description: Whether any WAL was stored.
                          type: boolean
                        begunAt:
                          description: Time of the automatic start, until WAL is stored.
                          format: date-time
                          type: string
                        failingSince:
                          format: date-time
                          type: string
                        gaveUpAt:
                          description: When automatic archiving gave up without storing WAL. The next physical Backup retries.
                          format: date-time
                          type: string
                        refusedGeneration:
                          description: The spec's generation, if `walArchive` was given up because the store has no conditional
                            writes.
                          format: int64
                          type: integer
                        message:
                          maxLength: 1024
                          type: string
                    bases:
                      description: The oldest and the newest base backups of the current WAL archive.
                      required:
                        - store
                        - place
                      type: object
                      properties:
                        store:
                          maxLength: 40
                          minLength: 1
                          pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                          type: string
                        place:
                          type: string
                        backups:
                          maxItems: 4
                          type: array
                          x-kubernetes-list-type: atomic
                          items:
                            description: The end of a good physical backup.
                            required:
                              - id
                              - finishedAt
                              - timeline
                              - lsn
                            type: object
                            properties:
                              id:
                                type: string
                              finishedAt:
                                format: date-time
                                type: string
                              timeline:
                                format: int64
                                type: integer
                              lsn:
                                type: string
                walArchive:
                  description: Archiving progress, as last reported by the primary.
                  type: object
                  properties:
                    store:
                      description: The store that holds the archive.
                      maxLength: 40
                      minLength: 1
                      pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                      type: string
                    place:
                      description: The address to which the primary has archived.
                      type: string
                    lastSegment:
                      description: The newest segment archived since the archiver started.
                      maxLength: 64
                      type: string
                    lastLsn:
                      description: 'End of the archived WAL: that segment, and the slices of the next.'
                      maxLength: 32
                      type: string
                    lastStoredAt:
                      format: date-time
                      type: string
                    pending:
                      description: Completed files waiting to be archived.
                      format: int64
                      type: integer
                    oldestPendingSeconds:
                      description: Age of the oldest pending file.
                      format: int64
                      type: integer
                    message:
                      description: Why the last attempt failed.
                      maxLength: 1024
                      type: string
                recoverableUntil:
                  description: 'The time up to which the stores can restore the data: from archived WAL, shipped changes or
                    a backup.'
                  format: date-time
                  type: string
                recoveryWindow:
                  description: The newest period for point-in-time recovery. Every write acknowledged before `until` can be
                    restored.
                  required:
                    - since
                    - until
                    - store
                    - place
                  type: object
                  properties:
                    since:
                      format: date-time
                      type: string
                    until:
                      format: date-time
                      type: string
                    store:
                      maxLength: 40
                      minLength: 1
                      pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                      type: string
                    place:
                      description: The archive's address.
                      type: string
                recoveryGap:
                  description: Set while the primary finds that no base backup leads to the newest archived WAL.
                  required:
                    - after
                    - lacking
                  type: object
                  properties:
                    after:
                      description: End of the newest base backup.
                      format: date-time
                      type: string
                    lacking:
                      type: string
                recoveryFault:
                  description: Set while the primary cannot find or read the newest base backup, or the WAL after it.
                  required:
                    - reason
                    - message
                    - since
                  type: object
                  properties:
                    reason:
                      description: BaseBackupMissing, WalMissing or ArchiveUnreadable.
                      maxLength: 64
                      type: string
                    message:
                      type: string
                    since:
                      format: date-time
                      type: string
                archiveKeys:
                  description: The WAL archive's current key, then earlier keys that older WAL still needs.
                  maxItems: 4
                  type: array
                  x-kubernetes-list-type: atomic
                  items:
                    description: The Secret with the backup encryption key.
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
                restorePoints:
                  description: The periodic restore points of a sharded cluster. A multi-primary cluster has only `digest`
                    and `message`.
                  type: object
                  properties:
                    latest:
                      description: The newest that is recorded in the store.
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
                    coveredUntil:
                      description: '`latest` has all writes before this time, which advances while the cluster is idle.'
                      format: date-time
                      type: string
                    pending:
                      description: Created, but not yet archived by all members.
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
                    checkedAt:
                      format: date-time
                      type: string
                    digest:
                      description: Of the spec and the members' write statistics, to detect a change.
                      type: string
                    message:
                      description: What delays the next point or record.
                      type: string
                objectives:
                  description: Objectives and the results of the last passed drill, in seconds.
                  type: object
                  properties:
                    rpoSeconds:
                      format: int64
                      type: integer
                    rtoSeconds:
                      format: int64
                      type: integer
                    measuredRpoSeconds:
                      description: Upper bound on data loss at the start of that drill.
                      format: int64
                      type: integer
                    measuredRtoSeconds:
                      format: int64
                      type: integer
                    measuredAt:
                      format: date-time
                      type: string
                    schedule:
                      description: The BackupSchedule that ran the drill.
                      type: string
                replica:
                  description: State of a current or former replica cluster.
                  type: object
                  properties:
                    source:
                      description: The source host or archive.
                      type: string
                    designatedPrimary:
                      description: The instance that follows the source; the others stream from it.
                      type: string
                    streaming:
                      description: False also while replaying the source's archive.
                      type: boolean
                    lastTransactionAt:
                      description: Commit time of the last replayed transaction.
                      format: date-time
                      type: string
                    message:
                      description: The source's error, or what a promotion waits for.
                      maxLength: 1024
                      type: string
                    forcedAt:
                      description: Where the last forced promotion diverged from the source. Later source writes are missing.
                      maxLength: 64
                      type: string
                demotionToken:
                  description: Single-use token from this cluster's demotion. It promotes another cluster without data loss.
                  maxLength: 1024
                  type: string
                lastFailoverAt:
                  format: date-time
                  type: string
                lastFailoverCause:
                  type: string
                switchover:
                  description: The last planned switchover.
                  type: object
                  properties:
                    to:
                      type: string
                    state:
                      description: running, done or aborted.
                      maxLength: 16
                      type: string
                    startedAt:
                      format: date-time
                      type: string
                    finishedAt:
                      format: date-time
                      type: string
                    why:
                      description: 'Trigger: spec.primary, annotation, rolling update, scale down or forced takeover.'
                      maxLength: 256
                      type: string
                    message:
                      maxLength: 1024
                      type: string
                sync:
                  description: The replica synchronization that the annotation `matriarch.dev/sync` requested.
                  type: object
                  properties:
                    request:
                      description: Value of the annotation.
                      maxLength: 256
                      type: string
                    state:
                      description: running, done or failed.
                      maxLength: 16
                      type: string
                    message:
                      maxLength: 1024
                      type: string
                    deadline:
                      format: date-time
                      type: string
                    primary:
                      type: string
                    targetLsn:
                      description: The LSN of `primary` that the replica must replay.
                      maxLength: 17
                      pattern: ^[0-9A-F]{1,8}/[0-9A-F]{1,8}$
                      type: string
                    reconnected:
                      type: boolean
                handled:
                  description: Requests for a new primary that were executed or rejected. Each is handled once.
                  type: object
                  properties:
                    primary:
                      description: Value of `spec.primary`.
                      type: string
                    switchover:
                      description: Value of the annotation `matriarch.dev/switchover`.
                      maxLength: 256
                      type: string
                    forcedTakeover:
                      description: Value of the annotation `matriarch.dev/forced-takeover`.
                      maxLength: 256
                      type: string
                rollout:
                  description: Progress of the rolling update.
                  type: object
                  properties:
                    currentGeneration:
                      description: The last generation at which every Pod was up to date.
                      format: int64
                      type: integer
                    beganAt:
                      description: Start of a running rollout for an operator upgrade.
                      format: date-time
                      type: string
                    holdingSince:
                      description: First step of a running rollout or scale-down. Backups and Migrations wait for ten minutes
                        at most.
                      format: date-time
                      type: string
                    placingSince:
                      description: Since when instances wait for those with volumes to get their nodes. They wait for two
                        minutes at most.
                      format: date-time
                      type: string
                    outdated:
                      description: Whether any Pod awaits replacement or restart.
                      type: boolean
                reportedAt:
                  description: When the instances' LSN and lag were last updated.
                  format: date-time
                  type: string
                pendingRestart:
                  description: Parameters that wait for a restart.
                  maxItems: 200
                  type: array
                  x-kubernetes-list-type: atomic
                  items:
                    type: string
              default:
                observedGeneration: -1
          x-kubernetes-validations:
            - fieldPath: .metadata.name
              message: 'a cluster''s name must have at most 40 characters of a-z, 0-9 and -, and start with a letter, because
                it is used in Service and Pod names: choose another name'
              rule: self.metadata.name.size() <= 40 && self.metadata.name.matches('^[a-z]([-a-z0-9]*[a-z0-9])?$')
            - fieldPath: .metadata.name
              message: 'a cluster''s name cannot end in -backup, because it may clash with another cluster''s objects: choose
                another name'
              rule: '!self.metadata.name.endsWith(''-backup'')'
            - fieldPath: .metadata.name
              message: 'a cluster''s name cannot end in -pooler, because it may clash with another cluster''s objects: choose
                another name'
              rule: '!self.metadata.name.endsWith(''-pooler'')'
            - fieldPath: .spec.primary
              message: 'primary is not an instance of this cluster: name <cluster>-1 to <cluster>-<instances>, or remove it'
              rule: '!has(self.spec.primary) || (self.spec.primary.size() == self.metadata.name.size() + 2 && self.spec.primary.startsWith(self.metadata.name)
                && int(self.spec.primary.substring(self.spec.primary.size() - 1)) <= (has(self.spec.instances) ? self.spec.instances
                : 1))'
            - fieldPath: .spec.storage.size
              message: 'size cannot shrink with autoscaling.storage or a single instance: remove the former, and set instances
                to 2 until the volumes are replaced, or for SQLite restore a backup into a new cluster'
              messageExpression: '''size cannot shrink from '' + self.status.volumeSize + '' to '' + self.spec.storage.size
                + '' with autoscaling.storage or a single instance: remove the former, and set instances to 2 until the volumes
                are replaced, or for SQLite restore a backup into a new cluster'''
              rule: '!has(self.status) || !has(self.status.volumeSize) || ((has(self.spec.instances) && self.spec.instances
                > 1) && !(has(self.spec.autoscaling) && has(self.spec.autoscaling.storage))) || self.spec.storage.size ==
                oldSelf.spec.storage.size || !isQuantity(self.spec.storage.size) || quantity(self.spec.storage.size).compareTo(quantity(self.status.volumeSize))
                >= 0'
            - fieldPath: .spec.replication.priorities
              message: 'priorities name an instance that this cluster does not have: name <cluster>-1 to <cluster>-<instances>,
                or remove the entry'
              rule: '!has(self.spec.replication) || !has(self.spec.replication.priorities) || self.spec.replication.priorities.all(p,
                p.instance.size() == self.metadata.name.size() + 2 && p.instance.startsWith(self.metadata.name) && int(p.instance.substring(p.instance.size()
                - 1)) <= (has(self.spec.instances) ? self.spec.instances : 1))'
            - fieldPath: .spec.replication.delayed
              message: 'delayed names an instance that this cluster does not have, or the requested primary: name <cluster>-1
                to <cluster>-<instances>, and not spec.primary'
              rule: '!has(self.spec.replication) || !has(self.spec.replication.delayed) || self.spec.replication.delayed.all(d,
                d.instance.size() == self.metadata.name.size() + 2 && d.instance.startsWith(self.metadata.name) && int(d.instance.substring(d.instance.size()
                - 1)) <= (has(self.spec.instances) ? self.spec.instances : 1) && (!has(self.spec.primary) || d.instance !=
                self.spec.primary))'
            - fieldPath: .spec.replication.cascading
              message: 'cascading names an instance that this cluster does not have, or the requested primary: name <cluster>-1
                to <cluster>-<instances>, and not spec.primary'
              rule: '!has(self.spec.replication) || !has(self.spec.replication.cascading) || self.spec.replication.cascading.all(c,
                c.instance.size() == self.metadata.name.size() + 2 && c.instance.startsWith(self.metadata.name) && int(c.instance.substring(c.instance.size()
                - 1)) <= (has(self.spec.instances) ? self.spec.instances : 1) && (!has(self.spec.primary) || c.instance !=
                self.spec.primary) && (!has(c.upstream) || (c.upstream.size() == self.metadata.name.size() + 2 && c.upstream.startsWith(self.metadata.name)
                && int(c.upstream.substring(c.upstream.size() - 1)) <= (has(self.spec.instances) ? self.spec.instances : 1))))'
            - fieldPath: .spec.bootstrap
              message: 'locale and encoding cannot change, because the databases were created with them: put the old values
                back'
              rule: '!has(oldSelf.status) || !has(oldSelf.status.systemIdentifier) || (has(self.spec.bootstrap) && has(self.spec.bootstrap.locale)
                ? self.spec.bootstrap.locale : '''') == (has(oldSelf.spec.bootstrap) && has(oldSelf.spec.bootstrap.locale)
                ? oldSelf.spec.bootstrap.locale : '''') && (has(self.spec.bootstrap) && has(self.spec.bootstrap.localeProvider)
                ? self.spec.bootstrap.localeProvider : '''') == (has(oldSelf.spec.bootstrap) && has(oldSelf.spec.bootstrap.localeProvider)
                ? oldSelf.spec.bootstrap.localeProvider : '''') && (has(self.spec.bootstrap) && has(self.spec.bootstrap.encoding)
                ? self.spec.bootstrap.encoding : '''') == (has(oldSelf.spec.bootstrap) && has(oldSelf.spec.bootstrap.encoding)
                ? oldSelf.spec.bootstrap.encoding : '''')'
            - fieldPath: .spec.replication
              message: 'the name of a multi-primary or sharded cluster has at most 36 characters, because its members'' names
                are longer: choose a shorter name'
              rule: '!(has(self.spec.replication) && has(self.spec.replication.mode) && self.spec.replication.mode in [''multi-primary'',
                ''master-master'', ''sharded'', ''cluster'']) || self.metadata.name.size() <= 36'
            - fieldPath: .spec.storage
              message: 'storageClassName cannot change with a single instance: set instances to 2 until the volumes are replaced,
                or for SQLite restore a backup into a new cluster'
              rule: '(has(self.spec.instances) && self.spec.instances > 1) || (has(self.status) && has(self.status.awaitsVolumes)
                && self.status.awaitsVolumes) || (has(self.spec.storage.storageClassName) ? self.spec.storage.storageClassName
                : '''') == (has(oldSelf.spec.storage.storageClassName) ? oldSelf.spec.storage.storageClassName : '''')'
            - fieldPath: .spec.version
              message: 'version cannot be lower than the version of the data: put it back, or restore a backup into a new
                cluster'
              rule: '!has(self.spec.version) || !has(oldSelf.spec.version) || !has(self.status) || !has(self.status.systemIdentifier)
                || !has(self.status.effective) || !has(self.status.effective.version) || !string(self.spec.version).matches(''^[0-9]{1,3}$'')
                || int(self.spec.version) >= int(oldSelf.spec.version) || int(self.spec.version) >= int(self.status.effective.version)'
      subresources:
        status: {}
        scale:
          specReplicasPath: .spec.instances
          statusReplicasPath: .status.instances
          labelSelectorPath: .status.selector
