"""`matriarch copy`."""
