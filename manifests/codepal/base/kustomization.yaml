# What CodePal needs on either engine. Apply one of the overlays, as docs/start/quickstart.md describes.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [database.yaml, application.yaml, api-account.yaml]
configurations: [name-reference.yaml]
# Name the application's image here. `make sample` builds it from ../app:
# images: [{name: codepal, newName: "registry.example.com/codepal:1"}]
