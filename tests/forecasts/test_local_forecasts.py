"""`matriarch forecast --url`, and the REST API and the dashboard of `matriarch serve`, on a SQLite file."""

import shutil
import sqlite3
import time
from contextlib import closing

import pytest
from playwright.async_api import expect

from matriarch.insights.history import HistoryStore, Usage
from tests.dashboard.standalone import serve_dashboard
from tests.dashboard.tab import open_tab
from tests.forecasts.history import write_past
from tests.insights.health.cli import json_output, matriarch


@pytest.fixture
def url(tmp_path):
    """The command starts the history, which then gets a past with a sequence that will soon run out."""
    with closing(sqlite3.connect(tmp_path / "dev.db")) as database:
        database.execute("CREATE TABLE orders (id)")
    url = f"file:{tmp_path}/dev.db"
    assert json_output("forecast", "--url", url, XDG_STATE_HOME=str(tmp_path))["forecasts"] == []
    (file,) = tmp_path.glob("matriarch/history-*.db")
    total, _, free = shutil.disk_usage(tmp_path)
    with closing(HistoryStore(file)) as store:
        sequences = {("app", "public.orders_id_seq"): Usage(2_000_000_000, 2**31)}
        volume = {"volume": (total - free, total), "bytes_per_day": (total - free) / 100}
        write_past(store, "dev.db", time.time(), days=10, sequences=sequences, values_per_day=50e6, **volume)
    return url


def test_the_command(url, tmp_path):
    options = {"expect": 1, "XDG_STATE_HOME": str(tmp_path)}
    result = json_output("forecast", "--url", url, **options)
    assert [finding["resource"] for finding in result["forecasts"] if finding["backtest"]["runs"]][-1] == "sequence"
    assert "sequence-forecast" in [finding["id"] for finding in result["findings"]]
    text = matriarch("forecast", "--url", url, **options)
    print(text)
    assert "app.public.orders_id_seq" in text


async def test_the_dashboard(browser, url, tmp_path):
    with serve_dashboard(tmp_path, url) as (link, _):
        async with open_tab(browser, link) as tab:
            await tab.page.goto(link)
            await tab.open("Forecasts")
            await expect(tab.card("Disk")).to_contain_text("Back-tested error")
            await expect(tab.card("Sequence").locator(".chart-limit")).to_have_count(1)
            await tab.audit("forecasts")
            await tab.open("Findings")
            await expect(tab.card("Findings")).to_contain_text("public.orders_id_seq")
