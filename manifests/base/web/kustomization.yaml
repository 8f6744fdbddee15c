# The REST API. To omit it, add a patch that deletes the objects labelled app.kubernetes.io/component: web.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - deployment.yaml
  - service.yaml
  - serviceaccount.yaml
  - certificate.yaml
labels:
  - pairs:
      app.kubernetes.io/name: matriarch-web
      app.kubernetes.io/instance: matriarch
    includeSelectors: true
  - pairs:
      app.kubernetes.io/component: web
    includeTemplates: true
