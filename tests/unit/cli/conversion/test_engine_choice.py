"""Which engine `topology plan --mode sharded` uses."""

import pytest

from matriarch.cli.conversion.survey import PlanOptions, choose_engine

OWN_IMAGE = {"spec": {"image": "example.com/postgis"}}


@pytest.mark.parametrize(
    ("options", "source", "version", "has_citus", "engine"),
    [
        ({}, None, 17, False, "citus"),
        ({}, {"spec": {}}, 17, False, "citus"),
        ({}, None, 18, False, "fdw"),
        ({}, OWN_IMAGE, 17, False, "fdw"),
        ({}, OWN_IMAGE, 18, True, "citus"),
        ({"image": "example.com/citus"}, OWN_IMAGE, 18, False, "citus"),
        ({"engine": "citus"}, OWN_IMAGE, 17, False, "citus"),
        ({"engine": "fdw"}, None, 17, True, "fdw"),
    ],
)
def test_default_is_citus_unless_no_image_can_have_it(options, source, version, has_citus, engine):
    assert choose_engine(PlanOptions(mode="sharded", **options), source, version=version, has_citus=has_citus) == engine
