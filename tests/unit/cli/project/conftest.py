from tests.unit.cli.project.support import database  # noqa: F401
