{{- if and .Values.admissionPolicies.create (not .Values.watchNamespace) }}
{{- $name := include "matriarch.fullname" . }}
# These policies restrict individual fields, which RBAC cannot do. Database Pods and Jobs have their own
# ServiceAccounts, and a stolen token must not give wider access. The policies name no accounts: they allow a change if
# the caller, such as the operator, has permissions that could achieve the same effect.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $name }}-progress
  labels:
    {{- include "matriarch.labels" . | nindent 4 }}
spec:
  # Jobs write their progress to the status. The operator trusts the rest of it for a backup's location and key Secret.
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
      - apiGroups: [matriarch.dev]
        apiVersions: ["*"]
        operations: [UPDATE]
        resources: [backups/status, restores/status]
  variables:
    - name: before
      expression: "has(oldObject.status) ? dyn(oldObject.status) : dyn({})"
    - name: after
      expression: "has(object.status) ? dyn(object.status) : dyn({})"
  validations:
    - expression: >-
        (variables.after.all(k, k == 'progress' || (k in variables.before && variables.before[k] == variables.after[k]))
        && variables.before.all(k, k == 'progress' || k in variables.after))
        || authorizer.group('matriarch.dev').resource('backups').namespace(request.namespace).check('delete').allowed()
      message: "only status.progress can be changed without permission to delete backups; the operator manages the rest of the status"
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ $name }}-progress
  labels:
    {{- include "matriarch.labels" . | nindent 4 }}
spec:
  policyName: {{ $name }}-progress
  validationActions: [Deny]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $name }}-durability
  labels:
    {{- include "matriarch.labels" . | nindent 4 }}
spec:
  # A CRD rule cannot read a parameter's value. The operator refuses these too, but only after they are applied.
  failurePolicy: Ignore
  matchConstraints:
    resourceRules:
      - apiGroups: [matriarch.dev]
        apiVersions: ["*"]
        operations: [CREATE, UPDATE]
        resources: [databaseclusters]
  variables:
    - name: lowered
      expression: >-
        ['fsync', 'full_page_writes', 'synchronous_commit'].filter(name,
        has(dyn(object).spec.parameters) && name in dyn(object).spec.parameters
        && !string(dyn(object).spec.parameters[name]).matches('(?i)^(on|1|t|tr|true?|y|yes?)$'))
  validations:
    - expression: "size(variables.lowered) == 0 || (oldObject != null && object.spec == oldObject.spec)"
      messageExpression: >-
        'parameter ' + variables.lowered[0] + ' is managed by Matriarch: it stays on, because acknowledged writes
        could otherwise be lost. Remove it from parameters, or set it to on'
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ $name }}-durability
  labels:
    {{- include "matriarch.labels" . | nindent 4 }}
spec:
  policyName: {{ $name }}-durability
  validationActions: [Deny]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $name }}-schedule
  labels:
    {{- include "matriarch.labels" . | nindent 4 }}
spec:
  # Retention keeps a fixed number of a schedule's backups, so an extra backup with its label deletes the oldest.
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
      - apiGroups: [matriarch.dev]
        apiVersions: ["*"]
        operations: [CREATE, UPDATE]
        resources: [backups]
  variables:
    - name: before
      expression: "oldObject == null || !has(oldObject.metadata.labels) ? dyn({}) : dyn(oldObject.metadata.labels)"
    - name: after
      expression: "has(object.metadata.labels) ? dyn(object.metadata.labels) : dyn({})"
  validations:
    - expression: >-
        !('matriarch.dev/schedule' in variables.after)
        || ('matriarch.dev/schedule' in variables.before
        && variables.before['matriarch.dev/schedule'] == variables.after['matriarch.dev/schedule'])
        || authorizer.group('matriarch.dev').resource('backups').namespace(request.namespace).check('delete').allowed()
      message: "setting the label matriarch.dev/schedule requires permission to delete backups, because it can make that schedule's retention delete another backup; omit the label"
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ $name }}-schedule
  labels:
    {{- include "matriarch.labels" . | nindent 4 }}
spec:
  policyName: {{ $name }}-schedule
  validationActions: [Deny]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $name }}-routes
  labels:
    {{- include "matriarch.labels" . | nindent 4 }}
spec:
  # Agents route clients by updating these objects. A policy that cannot be evaluated must not block a failover.
  failurePolicy: Ignore
  matchConstraints:
    resourceRules:
      - apiGroups: [discovery.k8s.io]
        apiVersions: ["*"]
        operations: [UPDATE]
        resources: [endpointslices]
      - apiGroups: [""]
        apiVersions: ["*"]
        operations: [UPDATE]
        resources: [pods]
    objectSelector:
      matchExpressions:
        - {key: matriarch.dev/cluster, operator: Exists}
  variables:
    - name: before
      expression: "has(oldObject.metadata.labels) ? dyn(oldObject.metadata.labels) : dyn({})"
    - name: after
      expression: "has(object.metadata.labels) ? dyn(object.metadata.labels) : dyn({})"
  validations:
    - expression: >-
        request.resource.resource != 'pods'
        || (variables.after.all(k, k == 'matriarch.dev/role'
        || (k in variables.before && variables.before[k] == variables.after[k]))
        && variables.before.all(k, k == 'matriarch.dev/role' || k in variables.after))
        || authorizer.group('').resource('pods').namespace(request.namespace).check('delete').allowed()
      message: "changing a label other than matriarch.dev/role requires permission to delete Pods, because labels determine which Services select the Pod"
    - expression: >-
        request.resource.resource != 'endpointslices'
        || ('kubernetes.io/service-name' in variables.after && 'kubernetes.io/service-name' in variables.before
        && variables.before['kubernetes.io/service-name'] == variables.after['kubernetes.io/service-name'])
        || authorizer.group('discovery.k8s.io').resource('endpointslices').namespace(request.namespace).check('delete').allowed()
      message: "changing the label kubernetes.io/service-name requires permission to delete EndpointSlices, because it moves the slice to another Service"
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ $name }}-routes
  labels:
    {{- include "matriarch.labels" . | nindent 4 }}
spec:
  policyName: {{ $name }}-routes
  validationActions: [Deny]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $name }}-poolers
  labels:
    {{- include "matriarch.labels" . | nindent 4 }}
spec:
  # Agents mark a lost pooler Pod as not ready. Its status could also change its labels and addresses. Kubelets and
  # network plugins write it too, so this policy applies only to the agents' account, which has the cluster's name.
  failurePolicy: Ignore
  matchConstraints:
    resourceRules:
      - apiGroups: [""]
        apiVersions: ["*"]
        operations: [UPDATE]
        resources: [pods/status]
    objectSelector:
      matchExpressions:
        - {key: matriarch.dev/pooler-of, operator: Exists}
  matchConditions:
    - name: agent
      expression: >-
        request.userInfo.username
        == 'system:serviceaccount:' + request.namespace + ':' + oldObject.metadata.labels['matriarch.dev/pooler-of']
  validations:
    - expression: >-
        object.metadata.?labels == oldObject.metadata.?labels
        && object.metadata.?annotations == oldObject.metadata.?annotations
        && object.status.?podIPs == oldObject.status.?podIPs
      message: "an instance cannot change the labels, annotations or addresses of a pooler Pod, because they determine where clients are routed"
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ $name }}-poolers
  labels:
    {{- include "matriarch.labels" . | nindent 4 }}
spec:
  policyName: {{ $name }}-poolers
  validationActions: [Deny]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $name }}-keys
  labels:
    {{- include "matriarch.labels" . | nindent 4 }}
spec:
  # Deleting a namespace deletes its Secrets. A policy that cannot be evaluated must not block that.
  failurePolicy: Ignore
  matchConstraints:
    resourceRules:
      - apiGroups: [""]
        apiVersions: ["*"]
        operations: [DELETE]
        resources: [secrets]
    objectSelector:
      matchLabels:
        matriarch.dev/job: key
  validations:
    - expression: >-
        (has(oldObject.metadata.annotations) && 'matriarch.dev/saved' in oldObject.metadata.annotations
        && oldObject.metadata.annotations['matriarch.dev/saved'] == 'true')
        || has(namespaceObject.metadata.deletionTimestamp)
      message: "this key is needed to read the backups and is not marked as saved; store a copy outside this Kubernetes cluster and set the annotation matriarch.dev/saved=true before deleting it"
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ $name }}-keys
  labels:
    {{- include "matriarch.labels" . | nindent 4 }}
spec:
  policyName: {{ $name }}-keys
  validationActions: [Deny]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $name }}-secrets
  labels:
    {{- include "matriarch.labels" . | nindent 4 }}
spec:
  # The operator copies a cluster's or role's password, and sends the credentials of a SearchIndex or Import to a URL.
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
      - apiGroups: [matriarch.dev]
        apiVersions: ["*"]
        operations: [CREATE, UPDATE]
        resources: [databaseclusters, databaseroles, searchindexes, imports]
  variables:
    # For the new and the old object, each use of a Secret: its name, then whatever decides what is sent, and where.
    - name: uses
      expression: >-
        [dyn(object), dyn(oldObject)].map(o, o == null ? dyn({}) : o.spec).map(s, [
        [s.?password.?secretKeyRef.?name.orValue(''), s.?password.?secretKeyRef.?key.orValue('password')],
        [s.?source.?secretName.orValue(''), s.?source.?key.orValue('uri')],
        [s.?passwords.?secretName.orValue('')],
        [s.?passwords.?owner.?secretKeyRef.?name.orValue(''),
        s.?passwords.?owner.?secretKeyRef.?key.orValue('password'), dyn('owner')],
        [s.?passwords.?superuser.?secretKeyRef.?name.orValue(''),
        s.?passwords.?superuser.?secretKeyRef.?key.orValue('password'), dyn('superuser')],
        [s.?target.?ca.?secretName.orValue(''), s.?target.?ca.?key.orValue('ca.crt')],
        [s.?target.?credentials.?secretName.orValue(''), s.?target.?url.orValue(''),
        s.?target.?ca.?secretName.orValue(''), s.?target.?ca.?key.orValue('ca.crt')]])
    - name: added
      expression: "variables.uses[0].filter(use, use[0] != '' && !(use in variables.uses[1])).map(use, string(use[0]))"
  validations:
    - expression: >-
        variables.added.all(name,
        authorizer.group('').resource('secrets').namespace(request.namespace).name(name).check('get').allowed())
      reason: Forbidden
      messageExpression: >-
        'naming a Secret, or changing where it is sent, requires permission to read it; ask for get on Secret '
        + variables.added.join(' and ')
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ $name }}-secrets
  labels:
    {{- include "matriarch.labels" . | nindent 4 }}
    matriarch.dev/policy: secret-references
spec:
  policyName: {{ $name }}-secrets
  validationActions: [{{ .Values.admissionPolicies.secretReferences | default "Deny" }}, Audit]
{{- end }}
