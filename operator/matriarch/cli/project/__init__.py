"""Set up an application's project with `matriarch init`, and show its status."""
