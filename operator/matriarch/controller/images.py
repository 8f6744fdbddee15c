"""Choose the operator's image for a cluster that has no `spec.image`. Pure.

Members get the Citus image through an annotation and not through their spec. A new image is therefore an operator
upgrade for them as for any cluster: one tries it first, and the others wait for their turn.
"""

from __future__ import annotations

from matriarch.common.topology_limits import CITUS_POSTGRES_VERSION
from matriarch.controller.settings import Settings
from matriarch.decide.objects import annotations_of, status_of
from matriarch.kube.client import Object
from matriarch.resources.members import NEEDS_CITUS_IMAGE


def citus_image(settings: Settings, version: str) -> str:
    """Return the image with Citus for a major version of PostgreSQL, or "" if the operator has none."""
    return settings.citus_image if version == CITUS_POSTGRES_VERSION else ""


def default_image(settings: Settings, cluster: Object, version: str) -> str:
    """Return the image for a cluster's instances and Jobs, or "" if the operator has none."""
    status = status_of(cluster)
    with_citus = citus_image(settings, version)
    if NEEDS_CITUS_IMAGE in annotations_of(cluster):
        # After an upgrade to a release without Citus, the stock image would not start.
        running: str = (status.get("effective") or {}).get("image", "")
        return with_citus or running
    if with_citus and (status.get("topology") or {}).get("engine") == "citus":
        return with_citus
    return settings.postgres_images.get(version, "")


def missing_image_error(settings: Settings, cluster: Object, version: str) -> str:
    if NEEDS_CITUS_IMAGE in annotations_of(cluster):
        return f"The operator has no Citus image. {how_to_get_citus(version)}"
    known = ", ".join(sorted(settings.postgres_images))
    return f"spec.version: this operator has no image for {version}; it has {known}"


def how_to_get_citus(version: str) -> str:
    if version != CITUS_POSTGRES_VERSION:
        return f'The operator provides Citus only for version "{CITUS_POSTGRES_VERSION}". Use that, or set spec.image.'
    return (
        "Install a release from `make release CITUS=1`, or name an image with Citus in the Helm value citus.image or "
        "in spec.image (docs/advanced/shards.md)."
    )
