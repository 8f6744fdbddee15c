"""Object stores: S3, Google Cloud Storage and local directories."""
