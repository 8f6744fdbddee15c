"""No module of the product imports itself through other modules, not even lazily or only for types."""

from graphlib import CycleError, TopologicalSorter

import grimp


def test_the_package_has_no_import_cycle() -> None:
    graph = grimp.build_graph("matriarch", cache_dir=None)
    imports = {module: graph.find_modules_directly_imported_by(module) for module in graph.modules}
    assert "matriarch.repository.stores.s3" in imports["matriarch.repository.stores.factory"]  # a lazy import
    cycle = []
    try:
        TopologicalSorter(imports).prepare()
    except CycleError as error:
        cycle = error.args[1]
    assert cycle == []
