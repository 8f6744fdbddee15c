"""Key encryption keys, data keys and key wrapping.

A key encryption key (KEK) is 32 bytes, a passphrase or an X25519 pair, and the user keeps a copy outside the cluster.
Each backup has its own random data key (DEK), stored in slots: one wrapped copy per KEK that may open it. Rotating a
KEK adds a slot (keys/<dek id>/<kek id>.json) and never changes the backup's objects. See
docs/reference/backup-format.md.
"""

from __future__ import annotations

import base64
import binascii
import contextlib
import functools
import logging
import secrets
from abc import ABC, abstractmethod
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any, ClassVar, Self

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from matriarch.common.errors import Corrupt, Refused
from matriarch.common.reasons import Reason
from matriarch.repository.crypto import key_text, passphrase, sealed_box
from matriarch.repository.crypto.key_text import KEY_BYTES
from matriarch.repository.crypto.passphrase import Derivation

derive = sealed_box.derive
ENVIRONMENT = "BACKUP_ENCRYPTION_KEY"
ALGORITHMS = ("A256GCM", sealed_box.ALGORITHM)  # supported slot algorithms
PASSPHRASE = "passphrase"  # noqa: S105 - shown in place of a key ID
MAX_SALTED_SLOTS = 64  # per data key; each may cost a derivation
_PROCESS_SALT = secrets.token_bytes(32)

log = logging.getLogger(__name__)


class Kek(ABC):
    """The interface for wrapping and unwrapping data keys. The engine uses no other.

    The subclasses here hold their own key material. A key management service (KMS) would be another subclass, with its
    own `algorithm` and an `id` that names its key. `str` and `repr` never show a secret.
    """

    __slots__ = ()

    algorithm: ClassVar[str]
    """The wrapping algorithm, recorded in each slot. Readers skip slots with an unknown algorithm."""

    opens: ClassVar[bool] = True
    """False if the key can only wrap, so its holder can write backups but not read them."""

    @property
    @abstractmethod
    def id(self) -> str:
        """A public ID of 16 hex digits, used in messages, manifests and slots. `PassphraseKey` is an exception."""

    @property
    def label(self) -> str:
        """The name under which messages and statuses show this key."""
        return self.id

    def readers(self) -> tuple[Kek, ...]:
        """Return the keys to try when decrypting: this one, and other readings of the same text."""
        return (self,)

    def matches(self, slot: Mapping[str, Any]) -> bool:
        """Return whether the slot was written for this key. Use `key_for_slot` to include its other readings."""
        return slot.get("kek") == self.id and slot.get("alg") == self.algorithm

    @abstractmethod
    def wrap(self, dek: Dek) -> dict[str, str]:
        """Return a slot that only this key can open. A remote key service may raise Unavailable."""

    @abstractmethod
    def unwrap(self, dek_id: str, slot: Mapping[str, Any]) -> Dek:
        """Return the data key. The slot's key ID already matched, so a failure means tampering and raises Corrupt."""

    @staticmethod
    def of(secret: bytes) -> LocalKey:
        return LocalKey(secret)

    @staticmethod
    def generate() -> LocalKey:
        return LocalKey(secrets.token_bytes(KEY_BYTES))

    @staticmethod
    def parse(text: bytes, *, origin: str) -> Kek:
        """Parse a stored key.

        The forms are 32 raw bytes, 64 hex digits, base64 (standard or URL-safe), `x25519-public:` or `x25519-private:`
        followed by base64, and `passphrase:` followed by text. Raises Refused (BadKey), which names `origin` and never
        quotes the content.
        """
        if len(text) == KEY_BYTES:
            return LocalKey(text)
        if (line := passphrase.read_line(text, origin=origin)) is not None:
            return PassphraseKey(line)
        if raw := key_text.raw_keys(text):
            return LocalKey(raw[0])
        compact = b"".join((key_text.printable_text(text) or text).split())
        if len(compact) == 2 * KEY_BYTES:
            with contextlib.suppress(binascii.Error):
                return LocalKey(binascii.unhexlify(compact))
        kind, _, rest = compact.rpartition(b":")
        padded = rest.replace(b"-", b"+").replace(b"_", b"/").rstrip(b"=")
        try:
            secret = base64.b64decode(padded + b"=" * (-len(padded) % 4), validate=True)
        except binascii.Error:
            secret = b""
        if len(secret) != KEY_BYTES or kind not in (b"", b"x25519-public", b"x25519-private"):
            raise Refused(
                f"{origin} does not contain a valid encryption key: expected 32 bytes, raw, "
                "as 64 hex digits or as base64. Generate one with `openssl rand -base64 32`, or a pair with "
                f"`matriarch keys make`. To use a passphrase, write `{passphrase.PREFIX}` before it.",
                reason=Reason.BAD_KEY,
            )
        if kind == b"":
            return LocalKey(secret)
        return PublicKey(secret) if kind == b"x25519-public" else PrivateKey(secret)

    @staticmethod
    def read(path: Path) -> Kek:
        try:
            text = path.read_bytes()
        except OSError as error:
            raise Refused(
                f"Cannot read the encryption key file {path} ({error.strerror}).", reason=Reason.KEY_MISSING
            ) from None
        return Kek.parse(text, origin=f"The key file {path}")

    @staticmethod
    def read_all(folder: Path, names: Iterable[str]) -> tuple[Kek, ...]:
        """Read the named keys, followed by any earlier keys (`<name>.1` and so on).

        An unreadable named key raises Refused, as in `read`. Missing or invalid earlier keys are skipped.
        """
        names = tuple(names)
        keys = [Kek.read(folder / name) for name in names]
        earlier = []
        for path in sorted(path for name in names for path in folder.glob(f"{name}.*")):
            with contextlib.suppress(Refused):
                earlier.append(Kek.read(path))
        return (*keys, *earlier)


@dataclass(frozen=True, slots=True)
class LocalKey(Kek):
    """A symmetric key of 32 bytes, held in memory."""

    secret: bytes = field(repr=False)

    algorithm: ClassVar[str] = "A256GCM"

    @property
    def id(self) -> str:
        return derive(self.secret, salt=b"", info=b"matriarch/kek-id/1", length=8).hex()

    def readers(self) -> tuple[Kek, ...]:
        # With one more newline, these bytes would have been read as a passphrase when the backup was taken.
        with contextlib.suppress(Refused):
            if (line := passphrase.read_line(self.secret, origin="")) is not None:
                return (self, *PassphraseKey(line).readers())
        return (self, *(LocalKey(raw) for raw in key_text.raw_keys(self.secret) if raw != self.secret))

    def wrap(self, dek: Dek) -> dict[str, str]:
        _warn_once(self)
        nonce = secrets.token_bytes(12)
        wrapped = AESGCM(self._wrapping_key(dek.id)).encrypt(nonce, dek.secret, self._aad(dek.id))
        return {"alg": self.algorithm, "kek": self.id, "nonce": nonce.hex(), "wrapped": wrapped.hex()}

    def unwrap(self, dek_id: str, slot: Mapping[str, Any]) -> Dek:
        try:
            secret = AESGCM(self._wrapping_key(dek_id)).decrypt(
                sealed_box.unhex(slot["nonce"]), sealed_box.unhex(slot["wrapped"]), self._aad(dek_id)
            )
            return Dek(secret, dek_id)
        except (InvalidTag, ValueError, KeyError, TypeError):
            raise altered_key_error(dek_id, self.id) from None

    def _wrapping_key(self, dek_id: str) -> bytes:
        return derive(self.secret, salt=bytes.fromhex(dek_id), info=b"matriarch/kek-wrap/1", length=KEY_BYTES)

    def _aad(self, dek_id: str) -> bytes:
        return f"matriarch/slot/1 {self.algorithm} {dek_id} {self.id}".encode()


@dataclass(frozen=True, slots=True)
class PassphraseKey(Kek):
    """A passphrase, from which a `LocalKey` is derived for each salt.

    Slots carry the ID of the derived key. The passphrase itself has no lasting ID, because that would allow guesses
    without a salt: `id` only tells keys apart within this process, and must not be stored or compared with a slot.
    """

    line: str = field(repr=False)  # with the prefix
    derivation: Derivation = field(default_factory=Derivation.generate, compare=False)  # for new slots

    algorithm: ClassVar[str] = LocalKey.algorithm

    @property
    def text(self) -> str:
        """The passphrase. This exposes the secret."""
        return passphrase.text_of(self.line)

    @property
    def id(self) -> str:
        return derive(self.text.encode(), salt=_PROCESS_SALT, info=b"matriarch/process-id/1", length=8).hex()

    @property
    def label(self) -> str:
        return PASSPHRASE

    def readers(self) -> tuple[Kek, ...]:
        # Exactly 32 bytes are a raw key, even with the prefix, so another spelling may have been used as one.
        return (self, *(LocalKey(raw) for raw in passphrase.spellings(self.line) if len(raw) == KEY_BYTES))

    def matches(self, slot: Mapping[str, Any]) -> bool:
        derivation = Derivation.from_slot(slot)
        return derivation is not None and self._derived(derivation).matches(slot)

    def with_salt_of(self, slots: Iterable[Mapping[str, Any]]) -> PassphraseKey:
        """Reuse the salt of the first slot that this passphrase wrote, so that readers need only one derivation."""
        for slot in _bounded(slots):
            if self.matches(slot):
                return replace(self, derivation=Derivation(bytes.fromhex(slot["salt"])))
        return self

    def wrap(self, dek: Dek) -> dict[str, str]:
        _warn_once(self)
        return self._derived(self.derivation).wrap(dek) | self.derivation.to_slot()

    def unwrap(self, dek_id: str, slot: Mapping[str, Any]) -> Dek:
        if (derivation := Derivation.from_slot(slot)) is None:
            raise altered_key_error(dek_id, self.label)
        return self._derived(derivation).unwrap(dek_id, slot)

    def _derived(self, derivation: Derivation) -> LocalKey:
        return LocalKey(derivation.derive(self.text))


def key_warning(key: Kek) -> str | None:
    """Return a warning if backups that are encrypted with this key are open to guessing."""
    if isinstance(key, PassphraseKey):
        return passphrase.WEAK if passphrase.is_weak(key.text) else None
    if uses_passphrase([key]):
        return (
            "The key is exactly 32 bytes long, so it is used as a raw key, without the protection of a passphrase. "
            "Add a space at its end; existing backups remain readable."
        )
    return None


def _warn_once(key: Kek) -> None:
    if (warning := key_warning(key)) is not None:
        _log_once(warning)


@functools.cache
def _log_once(warning: str) -> None:
    log.warning("warning: %s", warning)


@dataclass(frozen=True, slots=True)
class PublicKey(Kek):
    """The public key of an X25519 pair, which can write backups but not read them."""

    public: bytes

    algorithm: ClassVar[str] = sealed_box.ALGORITHM
    opens: ClassVar[bool] = False

    @property
    def id(self) -> str:
        return sealed_box.key_id(self.public)

    @property
    def text(self) -> str:
        """The key in its file format."""
        return f"x25519-public:{base64.b64encode(self.public).decode()}"

    def wrap(self, dek: Dek) -> dict[str, str]:
        return sealed_box.seal(self.public, dek.secret, sealed_box.SLOT, dek.id)

    def unwrap(self, dek_id: str, slot: Mapping[str, Any]) -> Dek:
        raise Refused(
            f"{self.id} is a public key and cannot decrypt; provide its private key.", reason=Reason.WRONG_KEY
        )


@dataclass(frozen=True, slots=True)
class PrivateKey(Kek):
    """The private key of an X25519 pair. Restores need it, and it can also write backups."""

    secret: bytes = field(repr=False)

    algorithm: ClassVar[str] = sealed_box.ALGORITHM

    @property
    def public(self) -> PublicKey:
        return PublicKey(sealed_box.public_of(self.secret))

    @property
    def id(self) -> str:
        return self.public.id

    @property
    def text(self) -> str:
        """The key in its file format. This exposes the secret."""
        return f"x25519-private:{base64.b64encode(self.secret).decode()}"

    def wrap(self, dek: Dek) -> dict[str, str]:
        return self.public.wrap(dek)

    def unwrap(self, dek_id: str, slot: Mapping[str, Any]) -> Dek:
        try:
            secret = sealed_box.unseal(self.secret, slot, sealed_box.SLOT, dek_id)
            return Dek(secret, dek_id)
        except (InvalidTag, ValueError, KeyError, TypeError):
            raise altered_key_error(dek_id, self.id) from None


def altered_key_error(dek_id: str, kek_id: str) -> Corrupt:
    return Corrupt(
        f"The wrapped key {dek_id} was altered: key {kek_id} cannot decrypt it.", reason=Reason.MANIFEST_CORRUPT
    )


@dataclass(frozen=True, slots=True)
class Dek:
    """The data key of one backup. `id` is 32 hex digits."""

    secret: bytes = field(repr=False)
    id: str = ""

    @classmethod
    def generate(cls) -> Self:
        return cls(secrets.token_bytes(KEY_BYTES), secrets.token_hex(16))

    def manifest_key(self) -> bytes:
        """Derive the key that is used only for the manifest's HMAC."""
        return derive(self.secret, salt=bytes.fromhex(self.id), info=b"matriarch/manifest/1", length=32)


def uses_passphrase(keys: Iterable[Kek]) -> bool:
    """Return whether any of the keys may have slots whose key IDs cannot be known in advance."""
    return any(isinstance(reader, PassphraseKey) for key in keys for reader in key.readers())


def key_for_slot(keys: Iterable[Kek], slot: Mapping[str, Any]) -> Kek | None:
    """Return the key that the slot was written for, preferring one that can decrypt."""
    readers = sorted((reader for key in keys for reader in key.readers()), key=lambda reader: not reader.opens)
    return next((reader for reader in readers if reader.matches(slot)), None)


def has_slot(keys: Iterable[Kek], slots: Iterable[Mapping[str, Any]]) -> bool:
    """Return whether any of the slots was written for one of the keys."""
    keys = tuple(keys)
    return any(key_for_slot(keys, slot) is not None for slot in _bounded(slots))


def _bounded(slots: Iterable[Mapping[str, Any]]) -> list[Mapping[str, Any]]:
    """Return the slots, those without a salt first, and at most `MAX_SALTED_SLOTS` of the others."""
    valid = [slot for slot in slots if isinstance(slot, Mapping)]
    unsalted = [slot for slot in valid if "kdf" not in slot]
    salted = [slot for slot in valid if "kdf" in slot]
    return unsalted + salted[:MAX_SALTED_SLOTS]


def _describe_slot_key(slot: Mapping[str, Any]) -> str:
    key_id = str(slot.get("kek"))
    return f"{key_id} (from a passphrase)" if "kdf" in slot else key_id


def open_slots(dek_id: str, slots: Iterable[Mapping[str, Any]], keys: Iterable[Kek], *, what: str) -> Dek:
    """Unwrap the data key with the first slot that matches one of `keys`.

    Raises Refused: KeyMissing if no key was given, or WrongKey (with the key IDs) if none matches or only a public key
    does.
    """
    keys_by_id = {key.id: key for key in keys}
    algorithms = (*ALGORITHMS, *(key.algorithm for key in keys_by_id.values()))  # a key service has its own
    supported_slots = [s for s in _bounded(slots) if s.get("alg") in algorithms]
    for slot in supported_slots:
        key = key_for_slot(keys_by_id.values(), slot)
        if key is not None and key.opens:
            return key.unwrap(dek_id, slot)
    needed = " or ".join(map(_describe_slot_key, supported_slots)) or "unknown"
    if not keys_by_id:
        raise Refused(
            f"{what} is encrypted with key {needed}, and no key was given; set {ENVIRONMENT} or provide a key file.",
            reason=Reason.KEY_MISSING,
        )
    public_ids = {key.id for key in keys_by_id.values() if not key.opens}
    if any(str(slot.get("kek")) in public_ids for slot in supported_slots):
        raise Refused(
            f"{what} is encrypted for key {needed}, but only the public key was given, which cannot decrypt; "
            "provide its private key.",
            reason=Reason.WRONG_KEY,
        )
    names = ", ".join("a different passphrase" if key.label == PASSPHRASE else key.id for key in keys_by_id.values())
    raise Refused(
        f"{what} is encrypted with key {needed}, but the given key is {names}; provide the matching key.",
        reason=Reason.WRONG_KEY,
    )
