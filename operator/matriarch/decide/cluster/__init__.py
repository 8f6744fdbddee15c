"""Decisions about a DatabaseCluster: its objects, rollouts and switchovers."""
