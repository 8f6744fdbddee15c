"""Use an installed operator through kubectl, its resources, its REST API and a browser."""
