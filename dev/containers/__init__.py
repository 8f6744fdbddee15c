"""Build the images, and run programs in their file systems."""
