# The operator comes first, because its chart installs the CRDs.
apiVersion: kustomize.toolkit.fluxcd.io/v1
kind: Kustomization
metadata:
  name: matriarch
  namespace: flux-system
spec:
  sourceRef: {kind: GitRepository, name: flux-system}
  path: ./operator
  postBuild:
    substituteFrom: [{kind: ConfigMap, name: settings}]
  prune: true
  wait: true
  timeout: 10m
  interval: 10m
  retryInterval: 30s
