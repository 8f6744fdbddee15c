"""Encryption of stored objects, keys, and the recovery bundle."""
