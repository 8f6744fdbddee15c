"""`python -m` entry points under their released names. Pods may run images of another release."""
