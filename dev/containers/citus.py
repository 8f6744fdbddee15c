"""Build the image `postgres-citus`, which adds the vendor's Citus package to the image of PostgreSQL 17.

MATRIARCH_CITUS_MIRROR replaces the vendor's repository, and MATRIARCH_CITUS_KEY names a file with the only public key
to trust. MATRIARCH_CITUS_VERSION chooses another series than the Containerfile's, such as 14.0.
"""

from __future__ import annotations

import os
import re

from dev.containers import images
from dev.host import PROJECT, DevError

NAME = "postgres-citus"
CONTAINERFILE = PROJECT / "images/citus/Containerfile"


def options() -> dict[str, str]:
    """Return the build arguments from the environment. Raises DevError for an invalid value."""
    arguments = images.mirror_arguments("CITUS")
    if series := os.environ.get("MATRIARCH_CITUS_VERSION"):
        if not re.fullmatch(r"\d+\.\d+", series):
            raise DevError(f"MATRIARCH_CITUS_VERSION is {series!r}; name a series with two numbers, such as 14.1")
        arguments["CITUS_PACKAGE"] = f"postgresql-17-citus-{series}"
    return arguments


def build(postgres: images.Image) -> images.Image:
    """Return the image, building it if necessary. The build fails unless Citus can distribute a table."""
    images.load(postgres)
    return images.build_file(
        NAME,
        CONTAINERFILE,
        MATRIARCH_IMAGE=postgres.name,
        CITUS_FROM="package",
        CITUS_IMAGE=postgres.name,  # A builder that does not skip unused stages would pull the vendor's image.
        **options(),
    )
