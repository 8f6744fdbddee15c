"""The manual's command lines pass the real parser, and its manifests pass the models that generate the CRDs.

No command runs. Rules that exist only in CEL are not evaluated, because that needs an API server.
"""

from __future__ import annotations

import re
import shlex
import textwrap
from collections.abc import Iterator
from itertools import takewhile
from pathlib import Path
from typing import Any

import pytest
import typer
import yaml
from typer.core import TyperGroup
from typer.main import get_group

from dev.generate.files import KINDS
from dev.host import PROJECT
from matriarch.api.model import refusals
from matriarch.cli.main import build_app

GENERATED = {"api.md", "cli.md"}
PAGES = sorted(page for page in (*PROJECT.glob("*.md"), *PROJECT.glob("docs/**/*.md")) if page.name not in GENERATED)
MODELS = {kind.__name__: kind for kind in KINDS}
COMMANDS = get_group(build_app())

CODE_BLOCK = re.compile(r"^ *```(\w*)\n(.*?)^ *```$", re.MULTILINE | re.DOTALL)
HERE_DOCUMENT = re.compile(r"<<'?YAML'?\n(.*?)^ *YAML$", re.MULTILINE | re.DOTALL)
INVOCATION = re.compile(r"(?:^|run: |[$|&;] |[$<]\() *(?:\w+=\S+ +|kubectl )*matriarch +(?=(.*))", re.MULTILINE)


def arguments(line: str) -> list[str]:
    """Split a shell line, up to the first comment, pipe or redirection."""
    words = shlex.shlex(re.sub(r"<([\w-]+)>", r"\1", line), posix=True, punctuation_chars=True)
    words.whitespace_split = True
    return list(takewhile(lambda word: word.strip(words.punctuation_chars), words))


def check_command(words: list[str], *, complete: bool) -> None:
    """Raise the parser's error. Prose may leave out arguments or use placeholders, so only its names are checked."""
    command: Any = COMMANDS
    while isinstance(command, TyperGroup) and words and not words[0].startswith("-"):
        _, command, words = command.resolve_command(typer.Context(command), words)
    if complete and not {"--help", "--version"} & set(words):
        command.make_context("matriarch", words)
    else:
        command.make_parser(typer.Context(command)).parse_args([*words, "VALUE"])


def check_manifest(manifest: dict[str, Any]) -> None:
    model = MODELS[manifest["kind"]]
    assert manifest["apiVersion"] == "matriarch.dev/v1alpha1"
    named = manifest | {"metadata": {"name": "example"}}  # CRDs do not describe metadata, such as generateName.
    assert refusals(model.model_validate(named, extra="forbid", by_name=False)) == []


def invocations(text: str) -> Iterator[tuple[str, bool]]:
    """Yield the arguments of each command, and whether it is in a code block."""
    for language, code in CODE_BLOCK.findall(text):
        if language in {"sh", "bash", "console", "yaml"}:
            yield from ((line, True) for line in INVOCATION.findall(code.replace("\\\n", " ")))
    for span in re.findall(r"`([^`]+)`", CODE_BLOCK.sub("", text)):
        yield from ((line, False) for line in INVOCATION.findall(span.replace("\n", " ")))


def check_page(text: str) -> None:
    assert len(re.findall(r"^ *```", text, re.MULTILINE)) == 2 * len(CODE_BLOCK.findall(text)), "unclosed code block"
    for line, complete in invocations(text):
        check_command(arguments(line), complete=complete)
    for language, code in CODE_BLOCK.findall(text):
        for source in [code] if language == "yaml" else HERE_DOCUMENT.findall(code):
            for document in yaml.safe_load_all(textwrap.dedent(source).replace("NAME", "orders")):
                if isinstance(document, dict) and document.get("apiVersion", "").startswith("matriarch"):
                    check_manifest(document)


@pytest.mark.parametrize("page", PAGES, ids=lambda page: page.relative_to(PROJECT).as_posix())
def test_examples_are_valid(page: Path) -> None:
    check_page(page.read_text(encoding="utf-8"))


BACKUP = "```yaml\napiVersion: matriarch.dev/v1alpha1\nkind: Backup\nmetadata: {name: a}\nspec: {%s}\n```"


@pytest.mark.parametrize(
    ("text", "error"),
    [
        ("Run `matriarch force-promote`.", "force-promote"),
        ("Run `matriarch migrate\ndeploy --nonsense`.", "--nonsense"),
        ("```sh\nA=b matriarch backup orders \\\n  --nonsense\n```", "--nonsense"),
        ("  ```console\n  $ matriarch status orders surplus | less\n  ```", "surplus"),
        ("```sh\ndiff <(matriarch list) <(matriarch list --nonsense)\n```", "nonsense"),
        ("```yaml\n- run: matriarch list --nonsense\n```", "nonsense"),
        ("```sh\nmatriarch list\n", "unclosed"),
        (BACKUP % "cluster: a, nonsense: 1", "nonsense"),
        (BACKUP % "cluster: a, method: nonsense", "method"),
        ("```sh\nkubectl apply -f - <<'YAML'\napiVersion: matriarch.dev/v1alpha1\nkind: Bakup\nYAML\n```", "Bakup"),
        (BACKUP % "method: logical", "cluster"),
    ],
)
def test_mistakes_are_found(text: str, error: str) -> None:
    with pytest.raises(Exception, match=error):
        check_page(text)
