# The REST API makes every Kubernetes call with the caller's token, so this account has no permissions on Matriarch's
# resources.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: matriarch-web
