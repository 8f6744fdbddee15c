"""Generates the CRDs and the API reference from the resource models."""
