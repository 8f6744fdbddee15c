"""Sizes, durations and URLs are read in the same way everywhere."""

import pytest

from matriarch.api.cluster.objectives import Objectives, seconds
from matriarch.common.database_url import sqlite_path
from matriarch.common.units import parse_duration, parse_size
from matriarch.sql.url import parse_url


@pytest.mark.parametrize(("text", "size"), [("1.5Gi", 3 << 29), ("1e10", 10**10), (7, 7), ("1GB", None), ("-1", None)])
def test_sizes(text, size):
    assert parse_size(text) == size


@pytest.mark.parametrize(("text", "length"), [("90s", 90), ("1h30m", 5400), ("1h0m0s", 3600), ("1d12h", 129_600)])
def test_flags_and_objectives_read_the_same_durations(text, length):
    assert parse_duration(text) == seconds(Objectives.model_validate({"rto": text}).rto) == length


@pytest.mark.parametrize("line", ["{}", '"{}"', 'DATABASE_URL="{}"\r\n', "\ufeffexport DATABASE_URL = '{}'", "URL={}"])
def test_both_engines_read_a_line_of_an_env_file(line, tmp_path):
    assert sqlite_path(line.format(f"file:{tmp_path}/a.db")) == tmp_path / "a.db"
    assert parse_url(line.format("postgresql://localhost/shop")).settings["dbname"] == "shop"
