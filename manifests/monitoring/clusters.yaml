# Prometheus Operator alerts for database clusters. The metrics are the conditions of each DatabaseCluster, from the
# controller's /metrics (podmonitor.yaml). A cluster that is being created or restored is expected to be unavailable.
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: matriarch-clusters
spec:
  groups:
    - name: matriarch-clusters
      rules:
        - alert: MatriarchClusterUnavailable
          # With TooFewReplicas the cluster has a primary, but every commit waits.
          expr: >-
            (max by (namespace, cluster) (matriarch_cluster_condition{type="Available", status="False", reason!="ReplicaCluster"})
            or max by (namespace, cluster) (matriarch_cluster_condition{type="SyncDegraded", reason="TooFewReplicas"}))
            and max by (namespace, cluster) (matriarch_cluster_new) == 0
            unless max by (namespace, cluster) (matriarch_cluster_condition{type="Restoring", status="True"})
          for: 2m
          labels: {severity: critical}
          annotations:
            summary: "{{ $labels.namespace }}/{{ $labels.cluster }} is not accepting writes."
            runbook: docs/runbooks/MatriarchClusterUnavailable.md
        - alert: MatriarchClusterStalled
          # Suppressed while the cluster is unavailable, which has its own alert. Replica clusters are always read-only
          # and do not count as unavailable.
          expr: >-
            max by (namespace, cluster) (matriarch_cluster_condition{type="Stalled", status="True"})
            unless max by (namespace, cluster) (matriarch_cluster_condition{type="Available", status="False", reason!="ReplicaCluster"})
          for: 15m
          labels: {severity: warning}
          annotations:
            summary: "{{ $labels.namespace }}/{{ $labels.cluster }} cannot reach its desired state and needs manual intervention."
            runbook: docs/runbooks/MatriarchClusterStalled.md
        - alert: MatriarchPossibleLoss
          expr: max by (namespace, cluster) (matriarch_cluster_condition{type="PossibleLoss", status="True"}) == 1
          labels: {severity: critical}
          annotations:
            summary: "A failover of {{ $labels.namespace }}/{{ $labels.cluster }} may have lost acknowledged writes."
            runbook: docs/runbooks/MatriarchPossibleLoss.md
        - alert: MatriarchTablesUnprotected
          expr: max by (namespace, cluster) (matriarch_cluster_condition{type="TablesProtected", status="False"}) == 1
          for: 15m
          labels: {severity: critical}
          annotations:
            summary: "A declared policy, audit trigger or redaction of {{ $labels.namespace }}/{{ $labels.cluster }} is not in place."
            runbook: docs/runbooks/MatriarchTablesUnprotected.md
        - alert: MatriarchMaintenanceFailed
          expr: max by (namespace, cluster) (matriarch_cluster_condition{type="Maintained", status="False", reason!="TaskUnfinished"}) == 1
          for: 15m
          labels: {severity: warning}
          annotations:
            summary: "Maintenance of {{ $labels.namespace }}/{{ $labels.cluster }} has failed or did not run."
            runbook: docs/runbooks/MatriarchMaintenanceFailed.md
        - alert: MatriarchVolumeNotExpanded
          expr: max by (namespace, cluster) (matriarch_cluster_condition{type="VolumesExpanded", status="False"}) == 1
          for: 15m
          labels: {severity: warning}
          annotations:
            summary: "A volume of {{ $labels.namespace }}/{{ $labels.cluster }} has not grown to its requested size."
            runbook: docs/runbooks/MatriarchVolumeNotExpanded.md
        - alert: MatriarchVolumePressure
          expr: max by (namespace, cluster) (matriarch_cluster_condition{type="VolumePressure", status="True"}) == 1
          for: 1m
          labels: {severity: warning}
          annotations:
            summary: "A volume of {{ $labels.namespace }}/{{ $labels.cluster }} is nearly full."
            runbook: docs/runbooks/MatriarchVolumePressure.md
        - alert: MatriarchPrimarySlow
          expr: max by (namespace, cluster) (matriarch_cluster_condition{type="PrimarySlow", status="True"}) == 1
          for: 5m
          labels: {severity: warning}
          annotations:
            summary: "The primary of {{ $labels.namespace }}/{{ $labels.cluster }} responds slowly. The condition PrimarySlow gives the likely cause."
            runbook: docs/runbooks/MatriarchPrimarySlow.md
        - alert: MatriarchSyncDegraded
          # Suppressed while the cluster is unavailable, which has its own alert.
          expr: >-
            max by (namespace, cluster) (matriarch_cluster_condition{type="SyncDegraded", status="True", reason!="TooFewReplicas"})
            unless max by (namespace, cluster) (matriarch_cluster_condition{type="Available", status="False"})
            unless max by (namespace, cluster) (matriarch_cluster_condition{type="Restoring", status="True"})
          for: 15m
          labels: {severity: warning}
          annotations:
            summary: "{{ $labels.namespace }}/{{ $labels.cluster }} has too few synchronous replicas: losing the primary could lose writes."
            runbook: docs/runbooks/MatriarchSyncDegraded.md
        - alert: MatriarchReplicasUnhealthy
          # Suppressed while the cluster is unavailable, which has its own alert. Replica clusters are always read-only
          # and do not count as unavailable.
          expr: >-
            max by (namespace, cluster) (matriarch_cluster_condition{type="ReplicasHealthy", status="False"})
            unless max by (namespace, cluster) (matriarch_cluster_condition{type="Available", status="False", reason!="ReplicaCluster"})
            unless max by (namespace, cluster) (matriarch_cluster_condition{type="Restoring", status="True"})
          for: 15m
          labels: {severity: warning}
          annotations:
            summary: "A replica of {{ $labels.namespace }}/{{ $labels.cluster }} is not receiving WAL or needs repair."
            runbook: docs/runbooks/MatriarchReplicasUnhealthy.md
        - alert: MatriarchReplicaLagging
          expr: max by (namespace, cluster) (matriarch_cluster_replica_lag_seconds) > 300
          for: 5m
          labels: {severity: warning}
          annotations:
            summary: "A replica of {{ $labels.namespace }}/{{ $labels.cluster }} is lagging by more than five minutes."
            runbook: docs/runbooks/MatriarchReplicaLagging.md
        - alert: MatriarchWritersLagging
          expr: >-
            max by (namespace, cluster) (matriarch_writer_links_down) > 0
            or max by (namespace, cluster) (matriarch_writer_lag_seconds) > 300
          for: 5m
          labels: {severity: critical}
          annotations:
            summary: "A writer of {{ $labels.namespace }}/{{ $labels.cluster }} is not receiving another writer's changes."
            runbook: docs/runbooks/MatriarchWritersLagging.md
        - alert: MatriarchWriterConflicts
          # Not increase(): the sum dips while a writer does not report, which would count as a reset.
          expr: >-
            max by (namespace, cluster) (matriarch_writer_conflicts)
            > max by (namespace, cluster) (max_over_time(matriarch_writer_conflicts[30m] offset 30m))
          labels: {severity: warning}
          annotations:
            summary: "The writers of {{ $labels.namespace }}/{{ $labels.cluster }} have discarded conflicting writes."
            runbook: docs/runbooks/MatriarchWriterConflicts.md
        - alert: MatriarchWritersDiverged
          expr: max by (namespace, cluster) (matriarch_writer_divergent_rows) > 0
          labels: {severity: critical}
          annotations:
            summary: "The writers of {{ $labels.namespace }}/{{ $labels.cluster }} have different rows."
            runbook: docs/runbooks/MatriarchWritersDiverged.md
        - alert: MatriarchOrphanedRows
          expr: max by (namespace, cluster) (matriarch_writer_orphaned_rows) > 0
          labels: {severity: critical}
          annotations:
            summary: "Rows of {{ $labels.namespace }}/{{ $labels.cluster }} violate a foreign key."
            runbook: docs/runbooks/MatriarchOrphanedRows.md
        - alert: MatriarchPoolerUnavailable
          expr: >-
            max by (namespace, cluster) (matriarch_cluster_condition{type="PoolerAvailable", status="False"})
            and max by (namespace, cluster) (matriarch_cluster_new) == 0
          for: 5m
          labels: {severity: warning}
          annotations:
            summary: "A pooler of {{ $labels.namespace }}/{{ $labels.cluster }} is not accepting connections."
            runbook: docs/runbooks/MatriarchPoolerUnavailable.md
        - alert: MatriarchShippingFailing
          expr: >-
            max by (namespace, cluster)
            (matriarch_cluster_condition{type="Shipping", status="False", reason!~"NotEnabled|Restoring"})
          for: 15m
          labels: {severity: critical}
          annotations:
            summary: "Changes to the SQLite database {{ $labels.namespace }}/{{ $labels.cluster }} are not reaching its store."
            runbook: docs/runbooks/MatriarchShippingFailing.md
        - alert: MatriarchSourceNotFollowed
          expr: >-
            max by (namespace, cluster) (matriarch_cluster_condition{type="FollowsSource", status="False"})
            and max by (namespace, cluster) (matriarch_cluster_new) == 0
          for: 15m
          labels: {severity: warning}
          annotations:
            summary: "The replica cluster {{ $labels.namespace }}/{{ $labels.cluster }} is not receiving WAL from its source."
            runbook: docs/runbooks/MatriarchSourceNotFollowed.md
        - alert: MatriarchInstancesNotReady
          expr: >-
            max by (namespace, cluster) (matriarch_cluster_instances_ready) < max by (namespace, cluster) (matriarch_cluster_instances_wanted)
            unless on (namespace, cluster) matriarch_cluster_condition{type="Available", status="False", reason!="ReplicaCluster"}
            unless on (namespace, cluster) matriarch_cluster_new == 1
            unless on (namespace, cluster) matriarch_cluster_condition{type="Restoring", status="True"}
            unless on (namespace, cluster) matriarch_cluster_condition{type="Hibernated"}
          for: 15m
          labels: {severity: warning}
          annotations:
            summary: "{{ $labels.namespace }}/{{ $labels.cluster }} has fewer ready instances than its spec requires."
            runbook: docs/runbooks/MatriarchInstancesNotReady.md
        - alert: MatriarchPrimaryChanged
          expr: >-
            max by (namespace, cluster) (matriarch_cluster_epoch)
            > (max by (namespace, cluster) (matriarch_cluster_epoch offset 15m) > 0)
          labels: {severity: info}
          annotations:
            summary: "{{ $labels.namespace }}/{{ $labels.cluster }} had a failover, a switchover or a restart of its primary."
            runbook: docs/runbooks/MatriarchPrimaryChanged.md
