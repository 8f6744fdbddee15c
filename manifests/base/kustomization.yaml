# Install the operator for all namespaces. This creates the same objects as the Helm chart.
#   kubectl apply --server-side -k manifests/base
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: matriarch-system
resources:
  - namespace.yaml
  - operator
  - web
labels:
  - pairs:
      app.kubernetes.io/part-of: matriarch
    includeTemplates: true
  - pairs:
      app.kubernetes.io/version: 0.8.0
transformers:
  - cluster-scoped.yaml
images:
  - name: localhost/matriarch/operator
    newTag: 0.8.0
