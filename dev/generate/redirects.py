"""A MkDocs hook that redirects the paths which messages of released versions print."""

from __future__ import annotations

from pathlib import Path
from typing import Any

REDIRECTS = {
    "backup.md": "backup/backups.md",
    "citus.md": "advanced/shards.md",
    "conversion.md": "advanced/members.md#convert-an-ordinary-cluster",
    "customization.md": "cluster/platforms.md#customize-pods-and-services",
    "disaster-recovery.md": "backup/second-site.md",
    "encryption.md": "backup/stores.md#encryption",
    "home-writer.md": "advanced/writers.md#home-writers",
    "hosted.md": "local/postgresql.md#without-a-superuser",
    "import.md": "cluster/import.md",
    "install.md": "cluster/install.md",
    "member-recovery.md": "advanced/members.md#restore",
    "postgresql-versions.md": "cluster/versions.md#images",
    "recover.md": "backup/emergencies.md",
    "regions.md": "backup/second-site.md",
    "rest-api.md": "diagnose/dashboard.md#use-the-rest-api",
    "restore.md": "backup/restore.md",
    "row-security.md": "advanced/row-security.md",
    "sharding.md": "advanced/shards.md",
    "standalone.md": "local/postgresql.md",
    "stores.md": "backup/stores.md",
}

# The script keeps the anchor of the requested URL, which a refresh would drop.
_PAGE = """\
<!doctype html>
<html lang="en">
<meta charset="utf-8">
<title>This page has moved</title>
<script>location.replace("{page}" + (location.hash || "{anchor}"))</script>
<p>This page has <a href="{page}{anchor}">moved</a>.</p>
</html>
"""


def on_post_build(config: Any) -> None:
    for old, new in REDIRECTS.items():
        page, _, anchor = new.partition(".md")
        folder = Path(config.site_dir) / old.removesuffix(".md")
        folder.mkdir(exist_ok=True)
        (folder / "index.html").write_text(_PAGE.format(page=f"../{page}/", anchor=anchor), encoding="utf-8")
