"""The development tools, in one package per subject. README.md describes them."""

from pathlib import Path

# `python -m dev.NAME` runs commands/NAME.py, so a command's name does not depend on the package that implements it.
__path__.append(str(Path(__file__).with_name("commands")))
