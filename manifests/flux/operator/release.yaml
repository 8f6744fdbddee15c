# The released chart names its own images, so it needs no values. To upgrade, change the tag.
apiVersion: source.toolkit.fluxcd.io/v1
kind: OCIRepository
metadata:
  name: matriarch
  namespace: flux-system
spec:
  interval: 1h
  url: oci://${REGISTRY}/charts/matriarch
  ref:
    tag: 0.8.0
  layerSelector:
    mediaType: application/vnd.cncf.helm.chart.content.v1.tar+gzip
    operation: copy
---
apiVersion: helm.toolkit.fluxcd.io/v2
kind: HelmRelease
metadata:
  name: matriarch
  namespace: flux-system
spec:
  interval: 1h
  chartRef: {kind: OCIRepository, name: matriarch}
  releaseName: matriarch
  targetNamespace: matriarch-system
  install:
    createNamespace: true
    strategy: {name: RetryOnFailure}
  upgrade:
    strategy: {name: RetryOnFailure}
