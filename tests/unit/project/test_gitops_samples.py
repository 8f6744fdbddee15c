"""The GitOps samples install this release, and Flux's variable substitution leaves every shipped manifest intact."""

import json
import re

import yaml

from dev.generate.files import KINDS
from dev.host import PROJECT
from matriarch import __version__
from matriarch.api.model import refusals

FLUX = PROJECT / "manifests/flux"
SUBSTITUTED = re.compile(r"\$\$|\$\{[^}]*")


def read(path):
    return list(yaml.safe_load_all(path.read_text()))


def with_settings(path):
    """Return a file's text, with the values of the variables that the Flux sample defines."""
    text = path.read_text()
    if path.is_relative_to(FLUX):
        (settings,) = read(FLUX / "clusters/production/settings.yaml")
        for name, value in settings["data"].items():
            text = text.replace(f"${{{name}}}", value)
    return text


def is_exempt(metadata):
    return metadata.get("annotations", {}).get("kustomize.toolkit.fluxcd.io/substitute") == "disabled"


def test_substitution_changes_no_manifest():
    for path in (*PROJECT.glob("crds/*.yaml"), *PROJECT.glob("manifests/**/*.yaml")):
        text = with_settings(path)
        if not SUBSTITUTED.search(text):  # Parsing every CRD would take seconds.
            continue
        for manifest in yaml.safe_load_all(text):
            assert is_exempt(manifest.get("metadata", {})) or not SUBSTITUTED.findall(json.dumps(manifest)), path


def test_substitution_changes_nothing_in_the_chart():
    """Users commit the output of `helm template`, and copy values into a HelmRelease."""
    files = [path for path in PROJECT.glob("helm/**/*") if path.is_file()]
    assert [path for path in files if SUBSTITUTED.search(path.read_text())] == []


def test_generated_config_maps_are_exempt_from_substitution():
    exempt = {}
    for path in PROJECT.glob("manifests/**/kustomization.yaml"):
        (kustomization,) = read(path)
        for generator in kustomization.get("configMapGenerator", ()):
            exempt[generator["name"]] = is_exempt(generator.get("options", kustomization.get("generatorOptions", {})))
    assert set(exempt.values()) == {True}, exempt


def test_argo_cd_and_flux_install_the_released_chart_without_values():
    source, release = yaml.safe_load_all(with_settings(FLUX / "operator/release.yaml"))
    application, _ = read(PROJECT / "manifests/argocd/application.yaml")
    chart = application["spec"]["source"]
    assert source["spec"]["url"] == f"oci://{chart['repoURL']}/{chart['chart']}"
    assert source["spec"]["ref"]["tag"] == chart["targetRevision"] == __version__
    assert "values" not in release["spec"]
    assert "helm" not in chart
    assert f"/postgres:{__version__}\n" in (FLUX / "shop/application/deployment.yaml").read_text()


def test_resources_of_the_flux_sample_are_valid():
    models = {model.__name__: model for model in KINDS}
    for name in ("shop/database/cluster.yaml", "shop/schema/migration.yaml"):
        for manifest in yaml.safe_load_all(with_settings(FLUX / name)):
            assert refusals(models[manifest["kind"]].model_validate(manifest)) == []
