# Each step waits until the previous one is ready at the same commit. That holds only while they share one source.
apiVersion: kustomize.toolkit.fluxcd.io/v1
kind: Kustomization
metadata:
  name: shop-database
  namespace: flux-system
spec:
  dependsOn: [{name: matriarch}]
  targetNamespace: shop
  sourceRef: {kind: GitRepository, name: flux-system}
  path: ./shop/database
  postBuild:
    substituteFrom: [{kind: ConfigMap, name: settings}]
  prune: true
  wait: true
  timeout: 10m
  interval: 10m
  retryInterval: 30s
---
apiVersion: kustomize.toolkit.fluxcd.io/v1
kind: Kustomization
metadata:
  name: shop-schema
  namespace: flux-system
spec:
  dependsOn: [{name: shop-database}]
  targetNamespace: shop
  sourceRef: {kind: GitRepository, name: flux-system}
  path: ./shop/schema
  postBuild:
    substituteFrom: [{kind: ConfigMap, name: settings}]
  prune: true
  wait: true
  timeout: 10m
  interval: 10m
  retryInterval: 30s
---
apiVersion: kustomize.toolkit.fluxcd.io/v1
kind: Kustomization
metadata:
  name: shop-application
  namespace: flux-system
spec:
  dependsOn: [{name: shop-schema}]
  targetNamespace: shop
  sourceRef: {kind: GitRepository, name: flux-system}
  path: ./shop/application
  postBuild:
    substituteFrom: [{kind: ConfigMap, name: settings}]
  prune: true
  wait: true
  timeout: 10m
  interval: 10m
  retryInterval: 30s
