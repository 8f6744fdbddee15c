"""The controller process.

Watches fill a work queue with keys. For each key, a reconciler gathers facts, computes a plan and executes it.
"""
