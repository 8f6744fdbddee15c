"""The Django project of dev/applications/oscar.py."""
