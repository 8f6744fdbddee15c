"""Take every sample database through every path."""

from __future__ import annotations

import pytest

from tests.sql.command import CommandError
from tests.sql.paths import PATHS, assert_same
from tests.sql.proxy import FORWARDED
from tests.sql.sample import SAMPLES


def cases():
    for sample in SAMPLES:
        for route in ("direct", *(FORWARDED if sample.proxies else ())):
            for path in PATHS:
                yield pytest.param(sample, path, route, id=f"{sample.name}-{path}-{route}")


@pytest.mark.timeout(180)
@pytest.mark.parametrize(("sample", "path", "route"), list(cases()))
def test_path(sample, path, route, source, target, tmp_path):
    sample.create(source)
    refusals = dict(sample.refusals)
    if reason := refusals.get(path) or refusals.get(f"{path}-{route}"):
        before = source.contents()
        with pytest.raises(CommandError, match=reason):
            PATHS[path](sample, source, target, tmp_path)
        assert_same(source.contents(), before)
    else:
        PATHS[path](sample, source, target, tmp_path)
