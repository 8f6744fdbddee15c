"""Checks beyond type and range, for parameters whose invalid values keep PostgreSQL from starting. Pure.

Some checks are stricter than PostgreSQL's, for simplicity. PostgreSQL accepts every value that passes them.
"""

from __future__ import annotations

import difflib
import re
from collections.abc import Callable, Iterable, Mapping

from matriarch.postgres.config.catalogue import Parameter, time_zones
from matriarch.postgres.config.preload import LIBRARIES, SESSION_LIBRARIES, libraries

Check = Callable[[Parameter, str], str | None]

_MAX_NAME_BYTES = 63
_MAX_STACK_DEPTH_KB = 7 * 1024
_MAX_ARCHIVE_TIMEOUT = 20 * 60  # seconds

LANGUAGES = [
    "en_US", "en_AU", "en_CA", "en_GB", "en_IE", "en_IN", "en_NZ", "en_ZA", "ar_SA", "bg_BG", "ca_ES", "cs_CZ",
    "da_DK", "de_AT", "de_CH", "de_DE", "el_GR", "es_AR", "es_ES", "es_MX", "et_EE", "fa_IR", "fi_FI", "fr_BE",
    "fr_CA", "fr_CH", "fr_FR", "he_IL", "hi_IN", "hr_HR", "hu_HU", "id_ID", "it_CH", "it_IT", "ja_JP", "ko_KR",
    "lt_LT", "lv_LV", "nb_NO", "nl_BE", "nl_NL", "pl_PL", "pt_BR", "pt_PT", "ro_RO", "ru_RU", "sk_SK", "sl_SI",
    "sr_RS", "sv_SE", "th_TH", "tr_TR", "uk_UA", "vi_VN", "zh_CN", "zh_TW",
]  # fmt: skip
"""The image's UTF-8 locales in addition to C, as listed in its Containerfile."""
LOCALES = ("C", "C.UTF-8", "C.utf8", "POSIX", *(f"{name}.{end}" for name in LANGUAGES for end in ("UTF-8", "utf8")))
"""All locale names in the image. PostgreSQL does not start with any other."""


def special_problem(parameter: Parameter, value: str, *, own_image: bool = False) -> str | None:
    """Return why a value of the correct type is not allowed, as the end of a sentence, or None if it is allowed.

    `own_image` means that the user provides the image, so its libraries and locales are unknown.
    """
    if own_image and parameter.name in _OWN_IMAGE:
        return _OWN_IMAGE[parameter.name](parameter, value)
    check = _CHECKS.get(parameter.name)
    return check(parameter, value) if check else None


def _list_of(what: str, allowed: Iterable[str]) -> Check:
    words = tuple(allowed)

    def check(_: Parameter, value: str) -> str | None:
        invalid = [word for word in libraries(value) if word not in words]
        return f"{invalid[0]} is not a {what} in the image: use any of {', '.join(words)}" if invalid else None

    return check


def _shared_libraries(parameter: Parameter, value: str) -> str | None:
    problem = _list_of("library", LIBRARIES)(parameter, value)
    return problem and f"{problem}. For another, add its extension to a Database, or set a spec.image that has it"


def _session_libraries(_: Parameter, value: str) -> str | None:
    """Reject libraries that cannot be loaded in a session, because they would make every login fail."""
    invalid = [word for word in libraries(value) if word not in SESSION_LIBRARIES]
    return f"{invalid[0]} can be loaded only at server start: add it to shared_preload_libraries" if invalid else None


def _no_libraries(_: Parameter, value: str) -> str | None:
    return "the image has no such libraries, and every login would fail: leave it empty" if libraries(value) else None


_WORD = r'(?:[^\s,"][^\s,]*|"(?:[^"]|"")*")'


def _identifiers(_: Parameter, value: str) -> str | None:
    """Check a list as SplitIdentifierString does. A reload ignores an invalid list, but a start fails on it."""
    is_valid = not value.strip() or re.fullmatch(rf"\s*{_WORD}\s*(,\s*{_WORD}\s*)*", value)
    return None if is_valid else f"{value!r} is not a list of names: separate the names with commas"


def _any_of(*words: str) -> Check:
    def check(_: Parameter, value: str) -> str | None:
        invalid = [part.strip() for part in value.lower().split(",") if part.strip() not in words]
        empty = not value.strip()
        return None if empty or not invalid else f"{invalid[0]!r} is not valid: use any of {', '.join(words)}"

    return check


def _functions(_: Parameter, value: str) -> str | None:
    if re.fullmatch(r"[\w, \t]*", value, re.ASCII):
        return None
    return f"{value!r} is not a list of PostgreSQL function names"


def _access_method(_: Parameter, value: str) -> str | None:
    return (
        None if value and len(value.encode()) <= _MAX_NAME_BYTES else "it must name a table access method, such as heap"
    )


def _file_names(_: Parameter, value: str) -> str | None:
    invalid = [word for word in libraries(value) if not re.fullmatch(r"[\w$./@-]+", word)]
    return f"{invalid[0]!r} is not a file name: separate the names with commas" if invalid else None


_OFFSET = re.compile(r"[-+]?1?\d|(UTC|GMT)[-+]1?\d")


def _zone(_: Parameter, value: str) -> str | None:
    if value.lower() in time_zones() or _OFFSET.fullmatch(value):
        return None
    close = difflib.get_close_matches(value.lower(), time_zones(), n=1)
    hint = f" (did you mean {time_zones()[close[0]]}?)" if close else ""
    return f"{value!r} is not a time zone: use a name such as Europe/Berlin{hint}"


def _locale(_: Parameter, value: str) -> str | None:
    return None if value in LOCALES else f"{value!r} is not a locale in the image: use C, or one such as de_DE.UTF-8"


def _one_of(*words: str) -> Check:
    return lambda _, value: None if value.lower() in words else f"{value!r} is not one of {', '.join(words)}"


_STYLES = ("iso", "sql", "postgres", "german")
_ORDERS = ("dmy", "mdy", "ymd")


def _date_style(_: Parameter, value: str) -> str | None:
    words = [word.lower() for word in libraries(value)]
    invalid = [word for word in words if word not in _STYLES + _ORDERS]
    if invalid:
        return f"{invalid[0]!r} is not valid: use a style and an order, as in iso, dmy"
    repeated = [kind for kind in (_STYLES, _ORDERS) if len(set(words) & set(kind)) > 1]
    return f"{value!r} contradicts itself: use one style and one order, as in iso, dmy" if repeated else None


_ENCODING = re.compile(
    r"utf8|unicode|sqlascii|latin([1-9]|10)|iso8859[5-8]|koi8[ru]|win(866|874|125[0-8])|euc(jp|cn|kr|tw)|sjis|big5|gbk|uhc"
)


def _encoding(_: Parameter, value: str) -> str | None:
    plain = re.sub(r"[^a-z0-9]", "", value.lower())
    return None if _ENCODING.fullmatch(plain) else f"{value!r} is not a known encoding: use a name such as UTF8"


def _integer_value(parameter: Parameter, value: str) -> int:
    return int(parameter.number(value).to_integral_value())


def _slru_buffers(parameter: Parameter, value: str) -> str | None:
    blocks = _integer_value(parameter, value)
    return None if blocks % 16 == 0 else f"{value} is {blocks} blocks of 8kB, and only multiples of 16 are allowed"


def _ring_buffer_size(parameter: Parameter, value: str) -> str | None:
    size = _integer_value(parameter, value)
    return None if size == 0 or size >= 128 else f"{value} is too low: use 0, or 128kB or more"


def _stack_depth(parameter: Parameter, value: str) -> str | None:
    if _integer_value(parameter, value) <= _MAX_STACK_DEPTH_KB:
        return None
    return f"{value} exceeds the container's stack size: use 7MB or less"


def _archive_timeout(parameter: Parameter, value: str) -> str | None:
    if 1 <= _integer_value(parameter, value) <= _MAX_ARCHIVE_TIMEOUT:
        return None
    return f"{value} is not between 1s and 20min: remove it, and a WAL archive gets every commit within about a minute"


_HIDES_WARNINGS = ("error", "log", "fatal", "panic")


def _log_level(_: Parameter, value: str) -> str | None:
    if value.lower() not in _HIDES_WARNINGS:
        return None
    return f"{value!r} hides the warning by which cancelled waits for replication are detected: use warning or lower"


_CONNECTION_ASPECTS = _any_of("receipt", "authentication", "authorization", "setup_durations", "all")


def _log_connections(parameter: Parameter, value: str) -> str | None:
    """Check the list of aspects that this parameter has been since PostgreSQL 18. A boolean must be spelled in full."""
    if parameter.type == "bool" or value.lower() in ("on", "off", "true", "false", "yes", "no", "1", "0"):
        return None
    return _CONNECTION_ASPECTS(parameter, value)


def _io_concurrency(parameter: Parameter, value: str) -> str | None:
    if _integer_value(parameter, value) != 0:
        return None
    return "0 is not allowed: use -1 to let PostgreSQL choose, or 1 or more"


def _per_transaction(_: Parameter, __: str) -> str | None:
    return "it applies to a single transaction and cannot be set globally: use the parameter that begins with default_"


_CHECKS: Mapping[str, Check] = {
    "archive_timeout": _archive_timeout,
    "backtrace_functions": _functions,
    "client_encoding": _encoding,
    "commit_timestamp_buffers": _slru_buffers,
    "createrole_self_grant": _any_of("set", "inherit"),
    "datestyle": _date_style,
    "debug_io_direct": _any_of("data", "wal", "wal_init"),
    "default_table_access_method": _access_method,
    "io_max_concurrency": _io_concurrency,
    "lc_messages": _locale,
    "lc_monetary": _locale,
    "lc_numeric": _locale,
    "lc_time": _locale,
    "local_preload_libraries": _no_libraries,
    "log_connections": _log_connections,
    "log_min_messages": _log_level,
    "log_timezone": _zone,
    "max_stack_depth": _stack_depth,
    "multixact_member_buffers": _slru_buffers,
    "multixact_offset_buffers": _slru_buffers,
    "notify_buffers": _slru_buffers,
    "serializable_buffers": _slru_buffers,
    "restrict_nonsystem_relation_kind": _any_of("view", "foreign-table"),
    "search_path": _identifiers,
    "session_preload_libraries": _session_libraries,
    "shared_preload_libraries": _shared_libraries,
    "subtransaction_buffers": _slru_buffers,
    "temp_tablespaces": _identifiers,
    "timezone": _zone,
    "timezone_abbreviations": _one_of("default", "australia", "india"),
    "transaction_buffers": _slru_buffers,
    "transaction_deferrable": _per_transaction,
    "transaction_isolation": _per_transaction,
    "transaction_read_only": _per_transaction,
    "vacuum_buffer_usage_limit": _ring_buffer_size,
    "wal_consistency_checking": _any_of(
        "all", "heap", "heap2", "btree", "hash", "gin", "gist", "sequence", "spgist", "brin", "generic"
    ),
}

_OWN_IMAGE: Mapping[str, Check] = {
    **dict.fromkeys((n for n in _CHECKS if n.endswith("_preload_libraries")), _file_names),
    **dict.fromkeys((n for n, check in _CHECKS.items() if check is _locale), _file_names),
}
