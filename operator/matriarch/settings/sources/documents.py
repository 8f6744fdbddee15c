"""Parse an application's YAML files, which may have any shape and may hold secrets."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import yaml

from matriarch.settings.variables import bad_value


class _TextLoader(yaml.SafeLoader):
    """Keeps scalars as text, so that the password 0123 is no octal number. Tags such as !override are ignored."""

    def construct_untagged(self, node: yaml.Node) -> object:
        if isinstance(node, yaml.MappingNode):
            return self.construct_mapping(node, deep=True)
        if isinstance(node, yaml.SequenceNode):
            return self.construct_sequence(node, deep=True)
        return node.value


for _tag in ("int", "float", "bool", "timestamp"):
    _TextLoader.add_constructor(f"tag:yaml.org,2002:{_tag}", _TextLoader.construct_untagged)
_TextLoader.add_multi_constructor("!", lambda loader, _, node: loader.construct_untagged(node))


def parse_yaml(text: str, path: Path) -> dict[str, Any]:
    """Raises Refused (BadValue), without quoting the file."""
    try:
        return as_mapping(yaml.load(text, _TextLoader))  # noqa: S506 - a SafeLoader
    except (yaml.YAMLError, RecursionError) as error:
        mark = getattr(error, "problem_mark", None)
        line = f", line {mark.line + 1}," if mark else ""
        raise bad_value(f"{path.name}{line} is not valid YAML.") from None


def as_mapping(value: object) -> dict[str, Any]:
    return value if isinstance(value, dict) else {}


def as_list(value: object) -> list[Any]:
    if value is None:
        return []
    return value if isinstance(value, list) else [value]
