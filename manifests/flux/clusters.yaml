# Deploy a team's clusters with Flux. `wait` needs no custom health checks, because Matriarch sets the conditions that
# Flux reads. The Kustomization is ready when every cluster accepts writes, and fails immediately if one needs manual
# intervention.
apiVersion: v1
kind: Namespace
metadata:
  name: prod
---
apiVersion: source.toolkit.fluxcd.io/v1
kind: GitRepository
metadata:
  name: databases
  namespace: flux-system
spec:
  interval: 1m
  url: https://git.example.com/team/databases.git
  ref:
    branch: main
---
apiVersion: kustomize.toolkit.fluxcd.io/v1
kind: Kustomization
metadata:
  name: databases
  namespace: flux-system
spec:
  interval: 10m
  # The first attempt runs before the operator's CRDs are installed.
  retryInterval: 1m
  sourceRef:
    kind: GitRepository
    name: databases
  path: ./prod
  targetNamespace: prod
  # Do not delete a cluster that is removed from Git by mistake.
  prune: false
  wait: true
  timeout: 10m
