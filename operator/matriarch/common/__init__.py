"""Small utilities that every layer may use: errors, logging, certificates, cancellation and progress."""
