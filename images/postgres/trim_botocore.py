"""Delete the parts of botocore's data that Matriarch never uses. Every process with an S3 client loads less."""

import gzip
import json
import shutil
from pathlib import Path
from typing import Any

import botocore

DATA = Path(botocore.__file__).with_name("data")
# Besides S3, the services that give credentials. The table of endpoints has its own names for some.
SERVICES = ("s3", "signin", "sso", "sso-oidc", "sts")
ENDPOINTS = ("s3", "signin", "portal.sso", "oidc", "sts")


def without_documentation(node: dict[str, Any]) -> dict[str, Any]:
    return {**node, "documentation": ""} if "documentation" in node else node


for folder in DATA.iterdir():
    if folder.is_dir() and folder.name not in SERVICES:
        shutil.rmtree(folder)

endpoints = json.loads((DATA / "endpoints.json").read_bytes())
for partition in endpoints["partitions"]:
    partition["services"] = {name: found for name, found in partition["services"].items() if name in ENDPOINTS}
(DATA / "endpoints.json").write_text(json.dumps(endpoints))

(model_file,) = DATA.glob("s3/*/service-2.json.gz")
model = json.loads(gzip.decompress(model_file.read_bytes()), object_hook=without_documentation)
model_file.write_bytes(gzip.compress(json.dumps(model).encode(), mtime=0))
