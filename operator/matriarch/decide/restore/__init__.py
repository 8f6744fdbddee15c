"""Decisions about restores, point-in-time recovery and drills."""
