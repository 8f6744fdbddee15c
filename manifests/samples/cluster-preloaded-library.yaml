# Preload a library of your own image, here one built with PACKAGES=postgresql-17-squeeze. auto_explain is in every image.
apiVersion: matriarch.dev/v1alpha1
kind: DatabaseCluster
metadata:
  name: orders
spec:
  version: "17"
  instances: 3
  storage:
    size: 10Gi
  image: registry.example.com/matriarch/postgres:squeeze
  parameters:
    shared_preload_libraries: auto_explain,pg_squeeze
    auto_explain.log_min_duration: 10s
