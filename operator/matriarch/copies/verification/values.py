"""Pick the distinctive values out of a field, and find them again in other text. Pure.

Text is compared as a sequence of words, without letter case, punctuation or escapes. `Jane Doe` is therefore found in
a sentence, a JSON document, an array and the slug `jane-doe`, but not in `Jane Doerr`.
"""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from collections.abc import Collection, Iterator
from dataclasses import dataclass, field
from urllib.parse import unquote

_MIN_BYTES = 7  # Shorter values recur by chance.
_MAX_WORDS = 16  # A longer text is recognized by its beginning.
_MAX_BYTES = 256

_UNSPACED = "\u2e80-\ud7ff"  # In East Asian scripts, each character counts as a word.
_WORD = re.compile(rf"[^\W_{_UNSPACED}]+|[^\W_]")
_ASCII_SEPARATORS = {code: " " for code in range(128) if not chr(code).isalnum()}
_ESCAPE = re.compile(r"\\+(?:u(?P<code>[0-9a-fA-F]{4})|[bfnrt])")
_ADDRESS = re.compile(r"(?<![\w.+-])[\w.+-]{1,64}@[\w-]+(?:\.[\w-]+)+")
# Text that ends in a letter or digit, and perhaps a dot, is part of an address that follows it directly.
_ADDRESS_START = re.compile(r"[a-z0-9]\.?\Z")
_DATE_OR_AMOUNT = re.compile(r"\d{4}-\d\d-\d\d(?:[t ][\d:.+z -]*)?|-?\d+\.\d+")
_PLACEHOLDER_DOMAIN = re.compile(r"(?:https?://)?(?:www\.)?example\.(?:com|net|org)/?")  # as in Django's default site
_NUMBERED_NAME = re.compile(r"(?P<name>[a-z]+) ?\d+")
# An element of JSON, an array, a composite value or an hstore. Unlike a parser, this accepts truncated text.
_ELEMENT = re.compile(r'"(?P<quoted>(?:[^"\\]|\\.)*)"(?P<is_key>\s*(?::|=>))?|(?P<bare>[^\s"{}\[\](),:]+)')


@dataclass(frozen=True, slots=True, repr=False)
class Value:
    words: tuple[str, ...]
    address: str | None = field(compare=False)  # set for an email address
    is_whole_field: bool = field(compare=False)

    @property
    def is_plain_word(self) -> bool:
        return len(self.words) == 1 and self.is_plain_text

    @property
    def is_plain_text(self) -> bool:
        return self.address is None and all(word.isalpha() for word in self.words)

    def is_pseudonym_in(self, script: str) -> bool:
        """Return whether the script may generate this value, as 'user' || id generates a real login user123."""
        numbered = _NUMBERED_NAME.fullmatch(" ".join(self.words))
        return numbered is not None and re.search(rf"'{numbered['name']}[ _.-]?['%]", script) is not None


def distinctive_values(text: str) -> list[Value]:
    """Return the email addresses in a field, followed by the field itself or by its elements."""
    field_text = _normalize(text).strip()
    parts = [field_text]
    if field_text.startswith(("{", "[", '"')) or (field_text.startswith("(") and field_text.endswith(")")):
        elements = [element for element in _ELEMENT.finditer(text) if not element["is_key"]]
        parts = [_normalize(element["quoted"] or element["bare"] or "") for element in elements]
    addresses = dict.fromkeys(_ADDRESS.findall(field_text))
    values = []
    for part in (*addresses, *parts):
        words = tuple(_words(part)[:_MAX_WORDS])
        size = len("".join(words).encode())
        if words and part in addresses:
            values.append(Value(words, address=part, is_whole_field=part == field_text))
        elif _MIN_BYTES <= size <= _MAX_BYTES and not _is_impersonal(part):
            values.append(Value(words, address=None, is_whole_field=part == field_text))
    return list(dict.fromkeys(values))


def _is_impersonal(text: str) -> bool:
    return bool(_DATE_OR_AMOUNT.fullmatch(text) or _PLACEHOLDER_DOMAIN.fullmatch(text))


class ValueIndex:
    """Finds many values in one pass over a text. Each is filed under its rarest word."""

    def __init__(self, values: Collection[Value]) -> None:
        frequency = Counter(word for value in values for word in value.words)
        self._by_word: defaultdict[str, list[tuple[tuple[str, ...], Value]]] = defaultdict(list)
        for value in values:
            rarest = min(value.words, key=lambda word: (frequency[word], -len(word)))
            self._by_word[rarest].append((value.words, value))
            if len(value.words) > 1:  # A telephone number is often also stored without its separators.
                joined = "".join(value.words)
                self._by_word[joined].append(((joined,), value))

    def find(self, text: str) -> Iterator[Value]:
        text = _normalize(text)
        words = _words(text)
        present = set(words)
        sentence = _phrase(words)
        for word in self._by_word.keys() & present:
            for spelling, value in self._by_word[word]:
                if present.issuperset(spelling) and _phrase(spelling) in sentence and not _ends_another(value, text):
                    yield value


def _ends_another(value: Value, text: str) -> bool:
    """Return whether the text has ann@example.com only as the end of an address such as mary.ann@example.com."""
    if value.address is None or value.address not in text:
        return False
    # The pattern matches at most two characters, so the rest need not be searched.
    return all(_ADDRESS_START.search(before[-2:]) for before in text.split(value.address)[:-1])


def _normalize(text: str) -> str:
    if "\\" in text:
        text = _ESCAPE.sub(lambda escape: chr(int(escape["code"], 16)) if escape["code"] else " ", text)
    return unquote(text).casefold()


def _words(text: str) -> list[str]:
    if text.isascii():  # several times faster than the pattern
        return text.translate(_ASCII_SEPARATORS).split()
    return _WORD.findall(text)


def _phrase(words: Collection[str]) -> str:
    return f" {' '.join(words)} "
