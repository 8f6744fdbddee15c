"""What this machine permits and provides: privileges, package mirrors, free ports and the cache."""
