"""The demo's first act, against a plain PostgreSQL server."""

from pathlib import Path

import matriarch
from dev.codepal import data
from dev.demo.laptop import Laptop


def test_codepal_is_created_backed_up_and_moved(databases, tmp_path, monkeypatch):
    monkeypatch.setenv("PYTHONPATH", str(Path(matriarch.__file__).parents[1]))
    laptop = Laptop(tmp_path)
    scale = data.Scale(0.01)

    laptop.create_database(scale)
    backup_name = laptop.back_up().splitlines()[-1]
    laptop.move_to(databases.url)

    assert list((tmp_path / "backups").rglob(backup_name))
    assert databases.postgres('SELECT count(*) FROM "ProjectFile"') == [(scale.rows("ProjectFile"),)]
