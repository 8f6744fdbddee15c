# Two Applications: one for the operator, and one for a team's clusters. Replace the registry and the repository with
# your own. Install the health checks first:
#   kubectl patch configmap argocd-cm -n argocd --patch-file manifests/argocd/argocd-cm.yaml
apiVersion: argoproj.io/v1alpha1
kind: Application
metadata:
  name: matriarch
  namespace: argocd
spec:
  project: default
  source:
    # The released chart names its own images. Argo CD takes a chart's registry without oci://.
    repoURL: registry.example.com/matriarch/charts
    chart: matriarch
    targetRevision: 0.8.0
  destination:
    server: https://kubernetes.default.svc
    namespace: matriarch-system
  syncPolicy:
    automated:
      selfHeal: true
    syncOptions:
      - CreateNamespace=true
      # A client-side apply would copy each large CRD into an annotation.
      - ServerSideApply=true
---
apiVersion: argoproj.io/v1alpha1
kind: Application
metadata:
  name: databases
  namespace: argocd
spec:
  project: default
  source:
    repoURL: https://git.example.com/team/databases.git
    targetRevision: main
    path: prod
  destination:
    server: https://kubernetes.default.svc
    namespace: prod
  syncPolicy:
    automated:
      selfHeal: true
      # Do not delete a cluster that is removed from Git by mistake. Even a deleted cluster keeps its data if its
      # deletionPolicy is Retain.
      prune: false
    syncOptions:
      - CreateNamespace=true
      - ServerSideApply=true
