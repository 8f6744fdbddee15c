"""`matriarch serve`: the REST API and the dashboard for one database, without Kubernetes."""
