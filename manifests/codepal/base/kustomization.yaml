# What CodePal needs on either engine. Apply one of the overlays, as docs/start/quickstart.md describes.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [database.yaml, application.yaml, api-account.yaml]
configurations: [name-reference.yaml]
generatorOptions:
  annotations: {kustomize.toolkit.fluxcd.io/substitute: disabled}
configMapGenerator:
  - name: codepal-program
    files: [codepal.py]
# Name the application's image here. The stand-in runs in Matriarch's PostgreSQL image:
# images: [{name: codepal, newName: "registry.example.com/matriarch/postgres:0.8.0"}]
