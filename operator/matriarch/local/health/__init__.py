"""What `status`, `doctor`, the health routes and notifications say about one database."""
