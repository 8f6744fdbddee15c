"""Validation rules for cron expressions, in CEL for the API server and in Python for the controller.

The API server checks the syntax and the common dates that never occur. The controller has a full parser and reports
other errors in the schedule's conditions.
"""

from __future__ import annotations

import re

from matriarch.api.model import Rule

CRON_FORM = r"^[0-9*,/-]+[ \t]+[0-9*,/-]+[ \t]+[0-9*,/LWlw-]+[ \t]+[0-9A-Za-z*,/-]+[ \t]+[0-9A-Za-z*,/#-]+$"
_MACRO = "^@(hourly|daily|midnight|weekly|monthly|yearly|annually)$"
_SHORT = "(0?[2469]|11|feb|apr|jun|sep|nov)"
NEVER = rf"^[^ ]+[ ]+[^ ]+[ ]+((30|31)([,-](30|31))*[ ]+(0?2|feb)|31[ ]+{_SHORT}([,]{_SHORT})*)[ ]+[*]$"
"""Matches dates that never occur: 30 February, or the 31st of a short month."""

CRON: tuple[Rule, ...] = (
    Rule(
        cel="!self.cron.contains('?')",
        message="cron does not support ?: write * in its place, and use five fields, such as 0 2 * * *",
        field=".cron",
        broken=lambda s: "?" in s.cron,
    ),
    Rule(
        cel=f"self.cron.contains('?') || self.cron.lowerAscii().matches('{_MACRO}') ||"
        f" self.cron.matches(r'{CRON_FORM}')",
        message="cron must be @hourly, @daily, @weekly, @monthly, @yearly, or five fields of crontab syntax (minute,"
        " hour, day of the month, month, day of the week), such as 0 2 * * *",
        field=".cron",
        broken=lambda s: not ("?" in s.cron or re.fullmatch(_MACRO, s.cron.lower()) or re.fullmatch(CRON_FORM, s.cron)),
    ),
    Rule(
        cel=f"!self.cron.lowerAscii().matches('{NEVER}')",
        message="cron never fires, because none of its months has such a day: choose a day that exists, or L for the"
        " last of each month",
        field=".cron",
        broken=lambda s: bool(re.fullmatch(NEVER, s.cron.lower())),
    ),
)
