apiVersion: v2
name: matriarch
description: A Kubernetes operator for SQLite and PostgreSQL, with failover that loses no acknowledged writes and backups verified by test restores.
type: application
version: 0.8.0
appVersion: "0.8.0"
keywords: [postgresql, database, operator, backup, failover]
annotations:
  artifacthub.io/license: Apache-2.0
  artifacthub.io/operator: "true"
