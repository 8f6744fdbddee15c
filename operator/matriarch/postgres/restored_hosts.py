"""The host names that a restored member has in place of its original's."""

UNREACHABLE_PREFIX = "/restored/"
"""libpq takes a host with this prefix for a socket directory, so it fails without using DNS or the network."""
