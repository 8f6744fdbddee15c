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
    made = Pipeline(await box.primary(), engine)
    yield made
    made.close()
    print(made.log.read_text()[-6000:])
    engine.start()
    engine.request("DELETE", f"/{made.index}?ignore_unavailable=true")
