# Lets Kustomize write the generated ConfigMap's name into the Migration.
nameReference:
  - kind: ConfigMap
    fieldSpecs: [{group: matriarch.dev, kind: Migration, path: spec/source/configMap/name}]
