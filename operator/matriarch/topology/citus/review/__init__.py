"""Review an ordinary database for `matriarch topology plan`: what its application must change to run on Citus."""
