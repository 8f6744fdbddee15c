# Install the operator with Flux, from the chart in Git. Replace the repository and the registry with your own.
apiVersion: source.toolkit.fluxcd.io/v1
kind: GitRepository
metadata:
  name: matriarch
  namespace: flux-system
spec:
  interval: 10m
  url: https://git.example.com/platform/matriarch.git
  ref:
    branch: main
---
apiVersion: helm.toolkit.fluxcd.io/v2
kind: HelmRelease
metadata:
  name: matriarch
  namespace: flux-system
spec:
  interval: 1h
  releaseName: matriarch
  targetNamespace: matriarch-system
  install:
    createNamespace: true
  chart:
    spec:
      chart: ./helm/matriarch
      sourceRef:
        kind: GitRepository
        name: matriarch
      reconcileStrategy: Revision
  values:
    image:
      repository: registry.example.com/matriarch/operator
    postgres:
      images:
        "17": registry.example.com/matriarch/postgres:0.6.0
