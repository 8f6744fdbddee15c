"""`matriarch topology plan`."""
