"""Forecasts and anomalies from the history. The resident monitor imports only this module, and never numpy."""

from __future__ import annotations

from matriarch.insights.history import DAY, HOUR, HistoryStore

MIN_HISTORY_SECONDS = 4 * DAY


def short_history_note(store: HistoryStore, now: float) -> str | None:
    """Explain that the history is too short for any forecast, or return None if it is not."""
    seconds = max(0, now - (store.first_metric_time() or now))
    if seconds >= MIN_HISTORY_SECONDS:
        return None
    return f"Forecasts need {MIN_HISTORY_SECONDS // DAY} days of history, and there are {seconds / DAY:.1f}."


def may_fill_soon(store: HistoryStore, now: float) -> bool:
    """Whether a volume has lately grown enough for `growth.current_growth` to be worth a child process."""
    lowest: dict[str, int] = {}
    for point in store.metrics(2 * HOUR, now).points:
        if (used := point.volume_used_bytes) is not None and point.volume_bytes:
            lowest[point.instance] = min(used, lowest.get(point.instance, used))
            if used - lowest[point.instance] > (point.volume_bytes - used) / 100:
                return True
    return False
