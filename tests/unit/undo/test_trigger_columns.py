"""Which columns a trigger's code relates, and which only record the time of an update."""

import pytest

from matriarch.undo.revert.trigger_columns import UpdateTrigger, related_columns, update_times

COLUMNS = ["id", "price", "total", "title", '"Slug"', "shipped_at", "updated_at"]
ALL = set(COLUMNS)


def trigger(body, function="f", language="plpgsql", arguments="", *, is_before_row=True):
    code = f"BEGIN {body}; RETURN NEW; END" if language == "plpgsql" else body
    return UpdateTrigger("line", function, language, code, arguments, is_before_row)


@pytest.mark.parametrize(
    ("given", "groups", "times"),
    [
        (trigger("NEW.updated_at = timezone('utc', now())"), [], {"updated_at"}),
        (trigger("IF NEW IS DISTINCT FROM OLD THEN NEW.updated_at := now(); END IF"), [], {"updated_at"}),
        (trigger("IF NEW.price <> OLD.price THEN NEW.updated_at := now(); END IF"), [], {"updated_at"}),
        (trigger("moddatetime", "moddatetime", "c", "updated_at "), [], {"updated_at"}),
        (trigger("IF NEW.price > 0 THEN NEW.shipped_at := now(); END IF"), [{"price", "shipped_at"}], set()),
        (
            trigger('NEW.total := NEW.price; /* no id */ NEW."Slug" = lower(NEW.title)'),
            [{"total", "price"}, {'"Slug"', "title"}],
            set(),
        ),
        (
            trigger("IF ROW(NEW.*) IS DISTINCT FROM ROW(OLD.*) THEN NEW.total := NEW.price; END IF"),
            [{"total", "price"}],
            set(),
        ),
        (trigger("NEW.total := compute(NEW)"), [ALL], set()),
        (trigger("NEW := compute(NEW)"), [ALL], set()),
        (trigger("IF NEW.total < NEW.price THEN RAISE 'too low'; END IF"), [{"total", "price"}], set()),
        (trigger("INSERT INTO history VALUES (OLD.price, NEW.price, NEW.title)"), [], set()),
        (trigger("tsvector_update", language="internal", arguments="Slug simple title"), [{'"Slug"', "title"}], set()),
        (trigger("UPDATE line_sums SET total = NEW.price", is_before_row=False), [], set()),
        (trigger("UPDATE public.line SET total = price", is_before_row=False), [{"total", "price"}], set()),
    ],
)
def test_related_columns_and_update_times(given, groups, times):
    assert [group.columns for group in related_columns(given, COLUMNS) if len(group.columns) > 1] == groups
    assert update_times(given, COLUMNS) == times
