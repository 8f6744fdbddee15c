# Older versions of kustomize do not know that these kinds are cluster-scoped, and would give them a namespace.
apiVersion: builtin
kind: PatchTransformer
metadata:
  name: cluster-scoped
patch: |
  - {op: add, path: /metadata/namespace, value: of-older-versions}
  - {op: remove, path: /metadata/namespace}
target:
  kind: ValidatingAdmissionPolicy(Binding)?
