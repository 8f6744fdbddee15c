# Install the operator for its own namespace only, with a Role instead of the ClusterRole and without the aggregated
# roles and admission policies. Only the CRDs and the Namespace still require a cluster administrator.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../base
patches:
  - target:
      kind: ClusterRole
      name: matriarch-(view|edit)
    patch: |
      $patch: delete
      apiVersion: rbac.authorization.k8s.io/v1
      kind: ClusterRole
      metadata:
        name: any
  - target:
      kind: ValidatingAdmissionPolicy(Binding)?
    patch: |
      $patch: delete
      apiVersion: admissionregistration.k8s.io/v1
      kind: ValidatingAdmissionPolicy
      metadata:
        name: any
  - target:
      kind: ClusterRole
      name: ^matriarch$
    options:
      allowKindChange: true
    patch: |
      - {op: replace, path: /kind, value: Role}
      - {op: test, path: /rules/0/resources/0, value: storageclasses}
      - {op: remove, path: /rules/0}
      - {op: test, path: /rules/0/resources/0, value: nodes}
      - {op: remove, path: /rules/0}
      - {op: add, path: /metadata/namespace, value: matriarch-system}
  - target:
      kind: ClusterRoleBinding
      name: ^matriarch$
    options:
      allowKindChange: true
    patch: |
      - {op: replace, path: /kind, value: RoleBinding}
      - {op: add, path: /metadata/namespace, value: matriarch-system}
      - {op: replace, path: /roleRef/kind, value: Role}
  - target:
      kind: Deployment
      name: ^matriarch$
    patch: |
      - {op: test, path: /spec/template/spec/containers/0/env/1/name, value: MATRIARCH_WATCH_NAMESPACE}
      - {op: replace, path: /spec/template/spec/containers/0/env/1/value, value: matriarch-system}
