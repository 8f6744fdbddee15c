"""Fixtures for all unit tests of the command line."""

import functools

import pytest
import typer

_cached_command = functools.cache(typer.main.get_command)


@pytest.fixture(autouse=True)
def _build_commands_once(monkeypatch):
    """CliRunner builds all commands for each invocation, which takes longer than most of these tests."""
    monkeypatch.setattr("typer.testing._get_command", _cached_command)
