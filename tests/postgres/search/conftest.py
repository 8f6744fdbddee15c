"""A local OpenSearch, and a pipeline into it."""

import pytest

from dev.servers import opensearch
from tests.postgres.search.pipeline import Pipeline


@pytest.fixture(scope="session")
def engine():
    with opensearch.temporary() as server:
        yield server


@pytest.fixture
async def pipeline(box, engine):
    pipeline = Pipeline(await box.primary(), engine)
    yield pipeline
    pipeline.close()
    print(pipeline.log.read_text()[-6000:])
    engine.start()
    engine.request("DELETE", f"/{pipeline.index}?ignore_unavailable=true")
