# The key of a Google service account that can read, write, list and delete the bucket's objects (the Storage Object
# User role on the bucket). Fill in the JSON key file, and either keep this Secret out of Git or encrypt it. Or run:
#   kubectl create secret generic orders-gcs --from-file=key.json=backups.json
apiVersion: v1
kind: Secret
metadata:
  name: orders-gcs
stringData:
  key.json: fill-in
