# ConfigMaps for Grafana's dashboard sidecar: kubectl apply -n GRAFANA_NAMESPACE -k manifests/monitoring/grafana/
# `make generate` writes the JSON files from dev/generate/grafana.py.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
generatorOptions:
  disableNameSuffixHash: true
  annotations:
    # Flux would take Grafana's variables for its own.
    kustomize.toolkit.fluxcd.io/substitute: disabled
  labels:
    grafana_dashboard: "1"
configMapGenerator:
  - name: matriarch-fleet-dashboard
    files: [matriarch-fleet.json]
  - name: matriarch-cluster-dashboard
    files: [matriarch-cluster.json]
