#!/usr/bin/env python3
"""Decrypt and restore a downloaded Matriarch store. This script needs the key, but no other part of Matriarch.

    pip install cryptography zstandard
    aws s3 sync s3://BUCKET/PREFIX/CLUSTER store        # manifests, logical, physical, wal, open, pages, keys, …

    python3 matriarch-decrypt.py list    KEY store                     check manifests and list backups, newest first
    python3 matriarch-decrypt.py verify  KEY store                     read and check all data; write nothing
    python3 matriarch-decrypt.py backup  KEY store OUT [--id ID]       restore a backup (default: the newest):
                                                                         logical  → OUT/backup.sql, or for the
                                                                           directory format OUT/before.sql
                                                                           and OUT/DATABASE/
                                                                         physical → OUT is a data directory
                                                                         SQLite   → OUT/backup.db, with the changes
                                                                           since, or up to --time, unless --id is given
    python3 matriarch-decrypt.py wal     KEY store OUT                 extract the WAL archive into OUT
    python3 matriarch-decrypt.py object  KEY FILE  > plain             decrypt one object without decompressing it
    python3 matriarch-decrypt.py bundle  BUNDLE                        show the contents of a recovery bundle

KEY is a key file (32 bytes, 64 hex digits, base64, or a line `passphrase:TEXT` or `x25519-private:…`) or a recovery
bundle. A bundle is opened with --private FILE or with its passphrase, which comes from MATRIARCH_PASSPHRASE or a
prompt. Use `-` for an unencrypted store.
With `backup --wal FOLDER`, a physical backup replays the WAL that `wal` extracted into FOLDER.

To load or start the result:

    psql -X -v ON_ERROR_STOP=1 -d postgres -f OUT/backup.sql     logical; psql 17.6, 16.10, 15.14 or later, superuser
    psql -X -v ON_ERROR_STOP=1 -d postgres -f OUT/before.sql     directory format; then for each database:
    export PGOPTIONS="-c default_transaction_read_only=off -c role=none -c lc_monetary=C"
    ls OUT/app/*.sql | xargs -P 4 -n 1 psql -X -q -v ON_ERROR_STOP=1 -d app -f
    pg_restore --exit-on-error -j 4 -d app OUT/app/after.dump
    postgres -D OUT                                              physical; same major version, not as root
    psql -h "$PWD/OUT" -U postgres                               connect as the same user; others cannot

This script implements docs/reference/backup-format.md and shares no code with Matriarch. It exits with status 0 only
if every check passed. Do not use the output of a run that did not finish.
"""

import argparse
import base64
import functools
import getpass
import hashlib
import hmac
import io
import json
import os
import re
import shlex
import shutil
import struct
import sys
import unicodedata
import zlib
from datetime import datetime
from pathlib import Path
from urllib.parse import quote

import zstandard
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey, X25519PublicKey
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

SEGMENT, PAGE = 16 << 20, 8192


class Bad(Exception):
    """A check failed. The message is shown to the user."""


def need(condition, why):
    if not condition:
        raise Bad(why)


def canonical(value):
    return json.dumps(value, sort_keys=True, separators=(",", ":"), ensure_ascii=False).encode()


def sha256(data):
    return hashlib.sha256(data).hexdigest()


# Keys


def hkdf(secret, salt, info, length):
    prk = hmac.digest(salt or bytes(32), secret, "sha256")
    out = block = b""
    for i in range(1, -(-length // 32) + 1):
        block = hmac.digest(prk, block + info + bytes([i]), "sha256")
        out += block
    return out[:length]


def decode_base64(text):
    text = text.replace(b"-", b"+").replace(b"_", b"/").rstrip(b"=")
    return base64.b64decode(text + b"=" * (-len(text) % 4), validate=True)


class Key:
    """`kind` is A256GCM (32 secret bytes) or X25519 (a private key)."""

    def __init__(self, kind, secret):
        need(len(secret) == 32, "the key must be 32 bytes long")
        self.kind, self.secret = kind, secret
        if kind == "X25519":
            self.public = X25519PrivateKey.from_private_bytes(secret).public_key().public_bytes_raw()
            self.id = hkdf(self.public, b"", b"matriarch/x25519-id/1", 8).hex()
        else:
            self.id = hkdf(secret, b"", b"matriarch/kek-id/1", 8).hex()

    def for_slot(self, slot):
        """Return the key that opens `slot`, or None. 32 bytes that read as a passphrase are also tried as one."""
        if slot["alg"] == self.kind and slot["kek"] == self.id:
            return self
        for raw in raw_keys(self.secret):
            if (key := Key("A256GCM", raw)).id == slot["kek"]:
                return key
        line = passphrase_line(self.secret)
        return line and Passphrase(line).for_slot(slot)

    def unwrap(self, slot, purpose, name):
        """Return the key in `slot`: a backup's data key, or a bundle's key. `name` is authenticated with it."""
        aad = f"matriarch/{purpose}/1 {slot['alg']} {name} {self.id}".encode()
        wrapped = bytes.fromhex(slot["wrapped"])
        if self.kind == "X25519":
            sender = bytes.fromhex(slot["epk"])
            shared = X25519PrivateKey.from_private_bytes(self.secret).exchange(
                X25519PublicKey.from_public_bytes(sender)
            )
            both = hkdf(shared, sender + self.public, b"matriarch/x25519-wrap/1 " + aad, 44)
            return AESGCM(both[:32]).decrypt(both[32:], wrapped, aad)
        wrapping = hkdf(self.secret, bytes.fromhex(name), b"matriarch/kek-wrap/1", 32)
        return AESGCM(wrapping).decrypt(bytes.fromhex(slot["nonce"]), wrapped, aad)


class Passphrase:
    """A line `passphrase:TEXT`. Each slot has the salt from which its key is derived."""

    id = "passphrase"

    def __init__(self, line):
        self.text = unicodedata.normalize("NFC", " ".join(line.lstrip().removeprefix("passphrase:").split()))
        # Exactly 32 bytes are a raw key, even with the prefix, so another spelling may have been used as one.
        lines = [text + end for text in (line, line.rstrip(), f"passphrase:{self.text}") for end in ("", "\n", "\r\n")]
        spellings = [text.encode(encoding) for text in lines for encoding in ("utf-8", "utf-8-sig", "utf-16")]
        self.raw = [Key("A256GCM", raw) for raw in spellings if len(raw) == 32]

    def for_slot(self, slot):
        keys = self.raw
        if slot.get("kdf") == "scrypt":
            n, r, p = int(slot["n"]), int(slot["r"]), int(slot["p"])
            need(n <= 1 << 16 and r == 8 and p <= 8, "a key slot's scrypt parameters exceed the supported limits")
            keys = [derived_key(self.text, bytes.fromhex(slot["salt"]), n, p)]
        return next((key for key in keys if (key.kind, key.id) == (slot["alg"], slot["kek"])), None)


@functools.cache
def derived_key(text, salt, n, p):
    return Key("A256GCM", hashlib.scrypt(text.encode(), salt=salt, n=n, r=8, p=p, maxmem=1 << 27, dklen=32))


def passphrase_line(content):
    encoding = "utf-16" if content[:2] in (b"\xff\xfe", b"\xfe\xff") else "utf-8-sig"
    line = content.decode(encoding, "replace").strip("\r\n")
    return line if line.lstrip().startswith("passphrase:") else None


def as_text(content):
    """Return the content as UTF-8 without a byte order mark or final line endings."""
    encoding = "utf-16" if content[:2] in (b"\xff\xfe", b"\xfe\xff") else "utf-8-sig"
    return content.decode(encoding, "replace").rstrip("\r\n").encode()


def raw_keys(content):
    """Return the raw keys that a text can be. In a file of exactly 32 bytes, the line ending is part of the key."""
    line = as_text(content)
    return [line + ending for ending in (b"", b"\n", b"\r\n", b"\r") if len(line + ending) == 32]


def listed(folder, pattern):
    """Return the matching files in order, without those that macOS, Windows and Synology leave in folders."""
    stray = (".", "@eadir", "thumbs.db", "desktop.ini")
    return sorted(path for path in folder.glob(pattern) if not path.name.lower().startswith(stray))


def read_key(path, private):
    if path == "-":
        return None
    text = Path(path).read_bytes()
    if len(text) == 32:
        return Key("A256GCM", text)
    if line := passphrase_line(text):
        return Passphrase(line)
    if raw := raw_keys(text):
        return Key("A256GCM", raw[0])
    text = as_text(text)
    if text.lstrip().startswith(b"{"):
        return open_bundle(json.loads(text), private)
    text = b"".join(text.split())
    need(not text.startswith(b"x25519-public:"), "a public key cannot decrypt; use the private key")
    if text.startswith(b"x25519-private:"):
        return Key("X25519", decode_base64(text.partition(b":")[2]))
    try:
        return Key("A256GCM", bytes.fromhex(text.decode()) if len(text) == 64 else decode_base64(text))
    except (Bad, ValueError):
        raise Bad("the key must be 32 bytes long; to use a passphrase, write `passphrase:` before it") from None


def open_bundle(bundle, private):
    need(bundle.get("format") == "matriarch-recovery-bundle/1", "the file is not a version 1 recovery bundle")
    held, sealed = bundle["key"], bundle["key"]["sealed"]
    need(sealed is not None, f"the bundle holds no key: {held['id']} is a public key; use its private key instead")
    name = held["id"]
    if sealed["alg"] == "X25519":
        need(private, f"this bundle is sealed for key {sealed['kek']}; pass --private FILE")
        key = read_key(private, None)
        need(isinstance(key, Key), f"{private} does not contain a private key")
        secret = key.unwrap(sealed, "bundle", name)
    else:
        need(sealed["alg"] == "SCRYPT-A256GCM", f"the bundle uses the unsupported algorithm {sealed['alg']}")
        n, r, p = sealed["n"], sealed["r"], sealed["p"]
        need(n <= 1 << 20 and r <= 32 and p <= 16, "the bundle's scrypt parameters exceed the supported limits")
        phrase = os.environ.get("MATRIARCH_PASSPHRASE") or getpass.getpass("Bundle passphrase: ")
        salt = bytes.fromhex(sealed["salt"])
        wrapping = hashlib.scrypt(phrase.encode(), salt=salt, n=n, r=r, p=p, maxmem=256 * n * r, dklen=32)
        aad = f"matriarch/bundle/1 SCRYPT-A256GCM {name} {n} {r} {p}".encode()
        try:
            secret = AESGCM(wrapping).decrypt(bytes.fromhex(sealed["nonce"]), bytes.fromhex(sealed["wrapped"]), aad)
        except InvalidTag:
            raise Bad("wrong passphrase for the bundle") from None
    if held["alg"] == "passphrase":
        return Passphrase(secret.decode().rstrip("\n"))
    key = Key(held["alg"], secret)
    need(key.id == name, "the bundle's key does not match its key ID")
    return key


# One encrypted object


class Store:
    """A downloaded store prefix. File paths are object keys, with %3A for `:` on file systems that forbid it."""

    def __init__(self, folder, key):
        self.folder, self.key = Path(folder), key

    def path(self, name):
        parts = name.split("/")
        need(not any(p in ("", ".", "..") or "\0" in p for p in parts), f"{name!r} is not a valid object name")
        path = self.folder.joinpath(*parts)
        other = self.folder.joinpath(*(p.replace(":", "%3A") for p in parts))
        return other if not path.exists() and other.exists() else path

    def data_key(self, dek_id, slots, what):
        need(self.key is not None, f"{what} is encrypted; provide its key")
        slots = list(slots)
        for path in listed(self.folder / "keys" / dek_id, "*.json"):
            try:
                added = json.loads(path.read_bytes())
                slots.append({**added, "alg": added["alg"], "kek": added["kek"]})
            except (ValueError, KeyError, TypeError):
                need(path.stem != self.key.id, f"{path} is damaged")
                print(f"note: {path} is damaged", file=sys.stderr)
        for slot in [s for s in slots if "kdf" not in s] + [s for s in slots if "kdf" in s][:64]:
            if key := self.key.for_slot(slot):
                return key.unwrap(slot, "slot", dek_id)
        raise Bad(f"{what} needs key {' or '.join(s['kek'] for s in slots)}, but got key {self.key.id}")

    def opened(self, file, what, dek=None, dek_id=None, context=None):
        """Yield (context, object ID, data key), then the plaintext chunks. Truncation is detected only at the end."""
        fixed = file.read(98)
        need(len(fixed) == 98 and fixed[:8] == b"MTRBKUP\0", f"{what} is not an encrypted object")
        version, suite, flags, length, log2, _, its_dek, oid, salt, prefix, size = struct.unpack(
            ">HHIIBB16s16s32s7sxI", fixed[8:]
        )
        need((version, suite, flags) == (1, 1, 0), f"{what}: unsupported version {version}, suite {suite} or flags")
        need(length == 98 + size + 32 <= 1 << 20 and 10 <= log2 <= 26, f"{what}: its header is damaged")
        header = fixed + file.read(size + 32)
        (slots_size,) = struct.unpack(">I", file.read(4))
        need(slots_size <= 1 << 20, f"{what}: its key slots are damaged")
        slots = file.read(slots_size)
        found, commitment = header[98:-32], header[-32:]
        if dek is None:
            dek = self.data_key(its_dek.hex(), json.loads(slots)["slots"], what)
        need(dek_id in (None, its_dek.hex()), f"{what} was encrypted with a different data key")
        keys = hkdf(dek, salt, b"matriarch/object/1" + struct.pack(">H", suite) + found, 64)
        need(hmac.compare_digest(keys[32:], commitment), f"{what}: the key does not belong to this object")
        need(context is None or found == canonical(context), f"{what} has an unexpected context: {found.decode()}")
        yield found, oid.hex(), dek
        aead, aad, number, whole = AESGCM(keys[:32]), hashlib.sha256(header).digest(), 0, (1 << log2) + 16
        sealed = file.read(whole)
        while True:
            following = file.read(whole)
            last = not following
            need(len(sealed) > 16 or (len(sealed) == 16 and not number), f"{what} is truncated after chunk {number}")
            try:
                yield aead.decrypt(prefix + struct.pack(">IB", number, last), sealed, aad)
            except InvalidTag:
                raise Bad(f"{what}: chunk {number} failed authentication: altered, moved or truncated") from None
            if last:
                return
            sealed, number = following, number + 1

    def checked(self, wanted, manifest, role, codec):
        """Yield a data object's plain content, and check its ID, size and digest against its entry `wanted`."""
        name, body = wanted["path"], manifest["body"]
        path = self.path(name)
        need(path.is_file(), f"{name} is missing")
        with HashedFile(path) as file:
            if manifest["dek"] is None:
                pieces = iter(lambda: file.read(1 << 20), b"")
            else:
                origin = body["origin"]
                context = {
                    "format": 1, "cluster": origin["cluster_uid"], "system": origin["system_identifier"],
                    "backup": body["id"], "role": role, "path": name, "codec": codec,
                }  # fmt: skip
                pieces = self.opened(file, name, manifest["dek"], body["encryption"]["dek"], context)
                _, object_id, _ = next(pieces)
                need(object_id == wanted["object_id"], f"{name} does not have the object ID that the backup records")
            yield from inflate(pieces, codec, name)
            need(file.size == wanted["stored_size"], f"{name} has {file.size} bytes, not {wanted['stored_size']}")
            need(file.digest.hexdigest() == wanted["stored_sha256"], f"{name} does not match its stored SHA-256")


class HashedFile:
    def __init__(self, path):
        self.file, self.digest, self.size = path.open("rb"), hashlib.sha256(), 0

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.file.close()

    def read(self, size):
        data = self.file.read(size)
        self.digest.update(data)
        self.size += len(data)
        return data


def inflate(pieces, codec, what):
    try:
        if codec == "none":
            yield from pieces
        elif codec == "gzip":
            stream = zlib.decompressobj(wbits=31)
            for piece in pieces:
                need(not (stream.eof and piece), f"{what}: unexpected data after the gzip stream")
                while piece:
                    yield stream.decompress(piece, 1 << 20)
                    piece = stream.unconsumed_tail
                need(not stream.unused_data, f"{what}: unexpected data after the gzip stream")
            while rest := stream.decompress(b"", 1 << 20):
                yield rest
            need(stream.eof, f"{what}: the gzip stream is truncated")
        else:
            reader = zstandard.ZstdDecompressor(max_window_size=1 << 23).stream_reader(
                Pieces(pieces), read_across_frames=True
            )
            while part := reader.read(1 << 20):
                yield part
    except (zlib.error, zstandard.ZstdError) as error:
        raise Bad(f"{what} cannot be decompressed: {error}") from None


class Pieces:
    """A file-like reader over an iterator of bytes."""

    def __init__(self, pieces):
        self.pieces, self.held = pieces, b""

    def read(self, size=-1):
        while not self.held:
            self.held = next(self.pieces, None)
            if self.held is None:
                self.held = b""
                return b""
        part, self.held = (self.held[:size], self.held[size:]) if size >= 0 else (self.held, b"")
        return part


# Backups


def manifests(store):
    """Return all manifests, oldest first, each with its raw bytes, body and data key, or with an `error`."""
    found = []
    folder = store.folder / "manifests"
    for path in listed(folder, "*.json"):
        entry = {"name": path.name, "raw": path.read_bytes(), "dek": None, "error": None, "body": None}
        found.append(entry)
        try:
            outer = json.loads(entry["raw"])
            body = outer["body"]
            need(canonical(outer) == entry["raw"], "the manifest was altered")
            parts = [outer, *([outer["more"]] if "more" in outer else [])]
            need(all(sha256(canonical(p["body"])) == p["sha256"] for p in parts), "the manifest was altered")
            need(body["format"] == 1, f"unsupported manifest format {body['format']}")
            need(path.name == f"{body['sequence']:010d}-{body['id']}.json", "the file name does not match the manifest")
            entry["body"] = body
            if (encryption := body["encryption"]) is not None:
                dek = store.data_key(encryption["dek"], encryption["slots"], path.name)
                mac_key = hkdf(dek, bytes.fromhex(encryption["dek"]), b"matriarch/manifest/1", 32)
                for part in parts:
                    mac = hmac.digest(mac_key, canonical(part["body"]), "sha256").hex()
                    need(hmac.compare_digest(mac, part["hmac"]), "the manifest's HMAC does not match the key")
                entry["dek"] = dek
            else:
                need(store.key is None, "the backup is unencrypted and cannot be authenticated; use `-` as the key")
        except (Bad, ValueError, KeyError, TypeError, InvalidTag) as error:
            entry["error"] = str(error) or type(error).__name__
    return found


def chain(found):
    """Yield the breaks in the manifest chain. A missing predecessor is fine, since retention may have deleted it."""
    known = {sha256(m["raw"]): m for m in found}
    for manifest in found:
        body = manifest["body"]
        if body and body["previous"] and body["previous"] not in known:
            earlier = [m for m in found if m["body"] and m["body"]["sequence"] == body["sequence"] - 1]
            if earlier:
                yield f"{manifest['name']} refers to a different {earlier[0]['name']} than the one in this store"


def restore_logical(store, manifest, out):
    """Write OUT/backup.sql, OUT/backup.db or the directory format's files. If `out` is None, only verify them."""
    body = manifest["body"]
    if body.get("sqlite") is not None:
        return write_object(store, manifest, body["object"], out and out / "backup.db")
    if body.get("directory") is None:
        return write_object(store, manifest, body["object"], out and out / "backup.sql")
    size = write_object(store, manifest, body["object"], out and out / "before.sql")
    parts = read_details(store, manifest)["parts"]
    need(len(parts) == body["directory"]["parts"], "the number of objects does not match the manifest")
    for part in parts:
        folder = None if out is None else out / quote(part["database"], safe="").replace(".", "%2E")
        if folder is not None:
            folder.mkdir(exist_ok=True)
        if part["kind"] == "after":
            size += write_object(store, manifest, part["object"], folder and folder / "after.dump")
        else:
            number = part["object"]["path"].rpartition("/")[2].partition(".")[0]
            frame = copy_frame(part)
            size += write_object(store, manifest, part["object"], folder and folder / f"{number}.sql", *frame)
    return size


CHANGE_SET = re.compile(r"(\d{10})-(\d{8}T\d{6}\.\d{3}Z)-\d+-\d+\.pages\.gz(\.enc)?")


def page_chains(store, manifest):
    """Return the chains of changed pages after a SQLite backup, each a list of (sequence, time, key)."""
    chains = []
    for folder in listed(store.path(f"pages/{manifest['body']['id']}"), "*"):
        names = filter(None, (CHANGE_SET.fullmatch(path.name) for path in listed(folder, "*")))
        prefix = f"pages/{manifest['body']['id']}/{folder.name}"
        chains.append([(int(name[1]), datetime.fromisoformat(name[2]), f"{prefix}/{name[0]}") for name in names])
    return [change_sets for change_sets in chains if change_sets]


def choose_state(store, found, newest, target):
    """Return the manifest and the change sets of the last state up to `target`, for the file of the backup `newest`."""
    states = []
    for manifest in found:
        body = manifest["body"]
        if not body or (body.get("sqlite") or {}).get("path") != newest["body"]["sqlite"]["path"]:
            continue
        started = datetime.fromisoformat(body["started"])
        if target is None or datetime.fromisoformat(body["finished"]) <= target or started == target:
            states.append((started, manifest, []))
        for change_sets in page_chains(store, manifest):
            early = [entry for entry in change_sets if target is None or entry[1] <= target]
            if early:
                states.append((early[-1][1], manifest, early))
    need(states, "the store has no state from that time or earlier")
    time, manifest, change_sets = max(states, key=lambda state: state[0])
    need(manifest["error"] is None, f"manifests/{manifest['name']}: {manifest['error']}")
    print(f"restoring the state of {time.isoformat(timespec='milliseconds')}")
    return manifest, change_sets


def apply_pages(store, manifest, change_sets, path):
    """Apply the change sets to the restored backup at `path`. If that is None, only verify them."""
    previous, reached = sha256(manifest["raw"]), manifest["body"]["started"]
    with (path or Path(os.devnull)).open("r+b") as database:
        for expected, (sequence, time, key) in enumerate(change_sets, 1):
            try:
                need(sequence == expected, f"{key.rpartition('/')[0]}/{expected:010d} is missing")
                head = apply_change_set(store, manifest, key, previous, database)
            except Bad as error:
                raise Bad(f"{error}; the last state before it is at --time {reached}") from None
            previous, reached = head["digest"], time.isoformat(timespec="milliseconds")
            if path is not None:
                database.truncate(head["page_count"] * head["page_size"])
        if path is not None and change_sets:
            database.seek(0)
            digest = hashlib.sha256()
            while page := database.read(head["page_size"]):
                digest.update(hashlib.sha256(page).digest()[:16])
            need(digest.hexdigest() == head["digest"], f"the restored pages do not match the digest in {key}")
            os.fsync(database.fileno())


def apply_change_set(store, manifest, key, previous, database):
    body = manifest["body"]
    with store.path(key).open("rb") as file:
        if manifest["dek"] is None:
            pieces = iter(lambda: file.read(1 << 20), b"")
        else:
            context = {
                "format": 1, "cluster": body["origin"]["cluster_uid"], "system": body["origin"]["system_identifier"],
                "backup": body["id"], "role": "pages", "path": key, "codec": "gzip",
            }  # fmt: skip
            pieces = store.opened(file, key, manifest["dek"], body["encryption"]["dek"], context)
            next(pieces)
        plain = Pieces(inflate(pieces, "gzip", key))

        def take(size):
            data = b""
            while len(data) < size and (part := plain.read(size - len(data))):
                data += part
            return data

        head = json.loads(take(int.from_bytes(take(4), "big")))
        need(head["format"] == 1, f"{key}: unsupported format {head['format']}")
        need(head["previous"] == previous, f"{key} does not follow the change set before it")
        while field := take(4):
            number, page = int.from_bytes(field, "big"), take(head["page_size"])
            need(len(page) == head["page_size"] and 1 <= number <= head["page_count"], f"{key} is damaged")
            database.seek((number - 1) * head["page_size"])
            database.write(page)
    return head


def copy_frame(part):
    """Return the psql script to put before and after COPY rows. \\restrict stops a row from injecting meta-commands."""
    names = ['"' + name.replace('"', '""') + '"' for name in (part["schema"], part["table"], *part["columns"])]
    key = os.urandom(32).hex()
    head = f"\\restrict {key}\nSET client_encoding = 'UTF8';\nSET xmloption = content;\nSET row_security = off;\n"
    head += f"COPY {names[0]}.{names[1]} ({', '.join(names[2:])}) FROM stdin;\n"
    return head.encode(), f"\\.\n\\unrestrict {key}\n".encode()


def write_object(store, manifest, wanted, path, before=b"", after=b""):
    """Write one object of a logical backup to `path`, and return its size in bytes."""
    root = wanted.get("text_root")
    digest, size = hashlib.sha256() if root is None else TextRoot(), 0
    file = None if path is None else path.open("xb")
    if file is not None:
        file.write(before)
    for piece in store.checked(wanted, manifest, "logical", wanted["codec"]):
        digest.update(piece)
        size += len(piece)
        if file is not None:
            file.write(piece)
    fits = (size, digest.hexdigest()) == (wanted["text_size"], root or wanted["text_sha256"])
    need(fits, f"{wanted['path']} does not match the size or checksum of the dump")
    if file is not None:
        file.write(after)
        file.flush()
        os.fsync(file.fileno())
        file.close()
    return size


class TextRoot:
    """SHA-256 over the CRC-32 of each MiB of a text."""

    def __init__(self):
        self.digest, self.rest = hashlib.sha256(), b""

    def update(self, piece):
        text = self.rest + piece
        whole = len(text) >> 20 << 20
        for start in range(0, whole, 1 << 20):
            self.digest.update(zlib.crc32(text[start : start + (1 << 20)]).to_bytes(4, "big"))
        self.rest = text[whole:]

    def hexdigest(self):
        digest = self.digest.copy()
        if self.rest:
            digest.update(zlib.crc32(self.rest).to_bytes(4, "big"))
        return digest.hexdigest()


def read_details(store, manifest):
    body = manifest["body"]
    if manifest["dek"] is None:
        return body["details"]
    context = {"format": 1, "backup": body["id"], "role": "details", "sequence": body["sequence"]}
    sealed = io.BytesIO(base64.b64decode(body["details"], validate=True))
    pieces = store.opened(sealed, "the manifest's details", manifest["dek"], body["encryption"]["dek"], context)
    next(pieces)
    return json.loads(b"".join(inflate(pieces, "gzip", "the manifest's details")))


def read_map(store, manifest):
    body = manifest["body"]
    wanted = body["object"]
    text = b"".join(store.checked(wanted, manifest, "map", "zstd"))
    need(sha256(text) == wanted["text_sha256"], "the file map does not match the manifest")
    contents = json.loads(text)
    right = contents["version"] in (1, 2) and contents["backup"] == body["id"]
    need(right, "the file map has an unsupported version or belongs to another backup")
    folders, seen = {d["path"] for d in contents["directories"]}, set()
    for path in [d["path"] for d in contents["directories"]] + [f["path"] for f in contents["files"]]:
        parts = path.split("/")
        need(path not in seen and not any(p in ("", ".", "..") or "\0" in p for p in parts), f"invalid path {path!r}")
        need(len(parts) == 1 or "/".join(parts[:-1]) in folders, f"the file map lacks the parent directory of {path!r}")
        seen.add(path)
    for name in ("PG_VERSION", "backup_label", "global/pg_control"):
        need(name in seen, f"{name} is missing; PostgreSQL must not be started without it")
    return contents


def restore_physical(store, manifest, found, out, wal):
    """Restore the full backup, then each incremental one up to `manifest`. If `out` is None, only verify `manifest`."""
    links = lineage(manifest, found)
    if out is None:
        return read_packs(store, manifest, read_map(store, manifest), None)
    if wal is not None:
        histories = {int(p.name[:8], 16): p.read_bytes() for p in Path(wal).glob("*.history")}
        lost = missing_after(manifest, [p.name for p in Path(wal).iterdir()], histories)
        need(not lost, f"{lost}. Remove the later files from {wal} to stop at the gap, or choose another backup")
    for link in links:
        contents = read_map(store, link)
        lay_out(out, contents, link is links[0])
        read_packs(store, link, contents, out)
    for file in contents["files"]:
        if file.get("sha256") is not None:
            with (out / place(file)).open("rb") as made:
                digest = hashlib.file_digest(made, "sha256").hexdigest()
            need(digest == file["sha256"], f"{file['path']} does not match its checksum")
    if wal is not None:
        add_open_segments(out / "pg_wal", wal, histories)
    finish_directory(out, contents, wal)
    return sum(file["size"] for file in contents["files"])


def add_open_segments(pg_wal, wal, histories):
    """PostgreSQL looks in pg_wal for a segment that the archive lacks. The backup's own copy may be the longer one."""
    ends = timeline_ends(histories)
    for path in Path(wal).glob("*.open"):
        name, data = path.stem, path.read_bytes()
        start = (int(name[8:16], 16) * 256 + int(name[16:24], 16)) * SEGMENT
        if (end := ends.get(int(name[:8], 16))) is not None:
            data = data[: max(0, end - start)]  # a failover abandoned the rest
        own = pg_wal / name
        if data and not (own.exists() and own.read_bytes().startswith(data)):
            own.write_bytes(data.ljust(SEGMENT, b"\0"))
            own.chmod(0o600)


def lineage(manifest, found):
    """Return the manifests of a physical backup's chain, starting with the full backup."""
    links = [manifest]
    while (own := links[0]["body"]["physical"].get("lineage")) is not None and own["parent"] is not None:
        # Find the parent by its manifest's digest, so that no other backup can be substituted.
        parents = [m for m in found if sha256(m["raw"]) == own["parent_sha256"]]
        name = links[0]["body"]["name"]
        need(parents, f"{name} depends on backup {own['parent']}, whose manifest is missing or was replaced")
        error = parents[0]["error"]
        need(error is None, f"{name} depends on manifests/{parents[0]['name']}: {error}")
        need(parents[0]["body"]["id"] == own["parent"], f"the parent of {name} has an unexpected backup ID")
        links.insert(0, parents[0])
    return links


def lay_out(out, contents, first):
    """Create the directories and size the files, keeping inherited data. Delete anything that the map does not list."""
    folders, files = {f["path"] for f in contents["directories"]}, {place(f) for f in contents["files"]}
    for path in sorted(out.rglob("*"), reverse=True):  # a directory's contents come before the directory
        if path.is_dir() and str(path.relative_to(out)) not in folders:
            path.rmdir()
        elif not path.is_dir() and str(path.relative_to(out)) not in files:
            path.unlink()
    for folder in contents["directories"]:
        (out / folder["path"]).mkdir(mode=folder["mode"] | 0o700, exist_ok=True)
    for file in contents["files"]:
        # pg_control gets its real name last, so that PostgreSQL cannot start on a partial restore.
        path, inherits = out / place(file), file.get("inherits", 0)
        need(inherits == 0 or (path.exists() and not first), f"{file['path']} inherits from a backup that lacks it")
        with path.open("r+b" if inherits else "wb") as target:
            target.truncate(min(inherits, path.stat().st_size))
            target.truncate(file["size"])  # pads with zeros


def read_packs(store, manifest, contents, out):
    """Write each piece of each pack into its file, and return the total size in bytes."""
    by_pack = {}
    for file in contents["files"]:
        for piece in file["pieces"]:
            by_pack.setdefault(piece["pack"], []).append((piece["at"], file, piece))
    size = 0
    for number, pack in enumerate(contents["packs"]):
        stream = store.checked(pack, manifest, "pack", "zstd")
        held = b""
        at = 0
        for expected, file, piece in sorted(by_pack.get(number, []), key=lambda p: p[0]):
            need(piece["at"] == at == expected, f"the pieces in {pack['path']} are not contiguous")
            digest, target = hashlib.sha256(), None if out is None else (out / place(file)).open("r+b")
            for position, length in stretches(piece, file):
                left = length
                if target is not None:
                    target.seek(position)
                while left:
                    held = held or next(stream, b"")
                    need(held, f"{pack['path']} ends before its last piece")
                    part, held = held[:left], held[left:]
                    digest.update(part)
                    if target is not None:
                        target.write(part)
                    left -= len(part)
            if target is not None:
                target.close()
            need(digest.hexdigest() == piece["sha256"], f"{file['path']} does not match its checksum")
            at += piece["size"]
        need(not held and not next(stream, b"") and at == pack["size"], f"{pack['path']} has data after its last piece")
        for _ in stream:
            raise Bad(f"{pack['path']} has data after its last piece")
        size += at
    return size


def stretches(piece, file):
    """Return the (offset, size) ranges that a piece fills in its file, in the order in which the piece stores them."""
    if piece.get("runs") is None:
        found = [(piece["offset"], piece["size"])]
    else:
        numbers, found, position = [int(n) for n in piece["runs"].split(" ")], [], piece["offset"]
        for skip, count in zip(numbers[::2], numbers[1::2], strict=True):
            position += skip * PAGE
            found.append((position, count * PAGE))
            position += count * PAGE
        fits = min(numbers) >= 0 and sum(size for _, size in found) == piece["size"]
        need(fits, f"the page runs of {file['path']} do not match the size of its piece")
    need(sum(found[-1]) <= file["size"], f"a piece extends past the end of {file['path']}")
    return found


def place(file):
    return file["path"] + (".restoring" if file["path"] == "global/pg_control" else "")


def finish_directory(out, contents, wal):
    for file in contents["files"]:
        path = out / place(file)
        path.chmod(file["mode"])
        os.utime(path, (file["mtime"], file["mtime"]))
    fetch, line = "false", "current"
    if wal is not None:
        # Exit status 1 means the end of the archive. Other failures must abort recovery, which takes 126 or above.
        where = shlex.quote(str(Path(wal).absolute()).replace("%", "%%"))
        fetch = f"test -x {where}/. || exit 200; test -e {where}/%f || exit 1; cp {where}/%f %p || exit 200"
        fetch, line = fetch.replace("\\", "\\\\").replace("'", "''"), newest_line(wal)
    settings = ALONE | {
        "restore_command": fetch, "recovery_target_timeline": line, "recovery_target_action": "promote",
        "archive_mode": "off", "primary_conninfo": "", "primary_slot_name": "", "recovery_target": "",
        "recovery_target_lsn": "", "recovery_target_name": "", "recovery_target_time": "", "recovery_target_xid": "",
        "recovery_target_inclusive": "on", "recovery_end_command": "", "archive_cleanup_command": "",
        "synchronous_standby_names": "",
    }  # fmt: skip
    if int((out / "PG_VERSION").read_text()) >= 18:
        settings |= {"max_active_replication_origins": "1000", "io_method": "worker"}
    with (out / "postgresql.auto.conf").open("a") as conf:
        conf.write(BEGIN + "".join(f"{k} = '{v}'\n" for k, v in settings.items()) + "# END restored copy\n")
    if not (out / "postgresql.conf").exists():  # Debian's packages keep it, and pg_hba.conf, elsewhere
        (out / "postgresql.conf").touch()
    if (out / "pg_hba.conf").exists():
        (out / "pg_hba.conf").rename(out / "pg_hba.conf.source")
    (out / "pg_hba.conf").write_text(RULES)
    (out / "recovery.signal").touch()
    out.chmod(0o700)  # PostgreSQL refuses a data directory that other users can access
    os.sync()
    (out / "global" / "pg_control.restoring").rename(out / "global" / "pg_control")
    os.sync()


# The source's configuration relies on libraries, certificates, directories, standbys and memory that may be missing.
# These overrides let the copy start on any machine, admit only its owner, and make no outgoing connections.
ALONE = {
    "listen_addresses": "", "port": "5432", "unix_socket_directories": ".", "unix_socket_group": "",
    "unix_socket_permissions": "0700", "ssl": "off", "default_transaction_read_only": "off",
    "shared_preload_libraries": "", "session_preload_libraries": "", "local_preload_libraries": "",
    "max_logical_replication_workers": "0", "max_wal_senders": "0", "hot_standby": "off",
    "max_replication_slots": "1000", "max_prepared_transactions": "1000", "recovery_min_apply_delay": "0",
    "shared_buffers": "128MB", "min_dynamic_shared_memory": "0", "huge_pages": "off",
    "dynamic_shared_memory_type": "posix", "recovery_init_sync_method": "fsync", "effective_io_concurrency": "0",
    "maintenance_io_concurrency": "0", "logging_collector": "off", "log_destination": "stderr",
}  # fmt: skip
BEGIN = """
# BEGIN restored copy: with these lines it starts on any machine, for its owner alone, and reaches nothing outside.
# To keep the server: disable its subscriptions; make postgresql.conf and pg_hba.conf right for where it is now (the
# source's rules are in pg_hba.conf.source); then delete all from BEGIN to END, and restart.
"""
RULES = """\
# Written by matriarch-decrypt.py; the source's rules are in pg_hba.conf.source. Only for the socket that
# postgresql.auto.conf puts into this directory: do not keep this line when you delete the lines there.
local all all trust
"""


def newest_line(wal):
    """Return the newest timeline in `wal`. PostgreSQL's own search would stop at a gap in the timeline numbers."""
    lines = [int(p.name[:8], 16) for p in Path(wal).glob("*.history")]
    return str(max(lines)) if lines else "current"


def position(lsn):
    high, low = lsn.split("/")
    return (int(high, 16) << 32) + int(low, 16)


def segment(lsn):
    """Return the number of the WAL segment that contains `lsn`."""
    return position(lsn) // SEGMENT


def timeline_ends(histories):
    """Return the position at which each ancestor of the newest timeline ends, oldest first."""
    text = histories[max(histories)].decode() if histories else ""
    rows = [row.split()[:2] for row in text.splitlines() if row.strip() and not row.startswith("#")]
    return {int(line): position(lsn) for line, lsn in rows}


def newest_path(histories):
    """Return (timeline, first segment) for the newest timeline and its ancestors, oldest first."""
    if not histories:
        return []
    ends = timeline_ends(histories)
    begins = [0, *(end // SEGMENT for end in ends.values())]
    return list(zip([*ends, max(histories)], begins, strict=True))


def missing_after(manifest, names, histories):
    """Describe the WAL missing between a physical backup and the end of the newest timeline, or return "" if none is.

    PostgreSQL would treat a gap as the end of the archive, and start without the later changes.
    """
    own = manifest["body"]["physical"]
    path = newest_path(histories) or [(own["timeline"], 0)]
    have = {(int(n[:8], 16), int(n[8:16], 16) * 256 + int(n[16:24], 16)) for n in names if len(n) == 24}
    # Slices are stored only after the segment before them.
    before_open = {(int(n[:8], 16), int(n[8:16], 16) * 256 + int(n[16:24], 16) - 1) for n in names if ".open" in n}

    def line_at(number):
        return [line for line, begins in path if begins <= number][-1]

    first = segment(own["stop_lsn"])
    last = max((number for line, number in have | before_open if line_at(number) == line), default=0)
    if line_at(first) != own["timeline"]:
        return ""  # the backup is on an abandoned timeline
    lost = [number for number in range(first, last + 1) if (line_at(number), number) not in have]
    if not lost:
        return ""
    name = f"{line_at(lost[0]):08X}{lost[0] // 256:08X}{lost[0] % 256:08X}"
    return f"{name} and {len(lost) - 1} more segments are missing, so later WAL cannot be replayed onto this backup"


# The WAL archive


def archived(store):
    """Verify each archived file and yield (name, content)."""
    system = json.loads((store.folder / "owner.json").read_bytes())["system_identifier"]
    whole = set()
    for path in listed(store.folder / "wal", "*/*"):
        if not path.name.endswith(("_damaged", "_unreplayable")):
            name, data = read_wal_object(store, path, system)
            check_segment(name, data, int(system))
            whole.add(name)
            yield name, data
    yield from open_segments(store, system, whole)


def open_segments(store, system, whole):
    """Put together the segments that are stored only in slices, each up to its first missing slice."""
    slices = {}
    for path in listed(store.folder / "open", "*/*.zst*"):
        whole_name, _, offsets = path.name.partition(".")
        first, end = (int(offset, 16) for offset in offsets.split("-")[:2])
        if whole_name not in whole:
            slices.setdefault(whole_name, []).append((end, first, path))
    for whole_name, parts in slices.items():
        data = b""
        for end, first, path in sorted(parts):
            if first <= len(data) and not path.with_name(path.name.partition(".zst")[0] + "_damaged").exists():
                name, part = read_wal_object(store, path, system)
                need(len(part) == end - first, f"{name} has {len(part)} bytes")
                data = data[:first] + part
        if len(data) < max(parts)[0]:
            print(f"note: a slice of {whole_name} is missing or damaged, so its WAL ends early", file=sys.stderr)
        if data:
            yield f"{whole_name}.open", data


def read_wal_object(store, path, system):
    encrypted = path.name.endswith(".zst.enc")
    need(encrypted or path.name.endswith(".zst"), f"{path} is not a Matriarch archive file")
    name = path.name.removesuffix(".enc").removesuffix(".zst")
    key = f"{path.parent.parent.name}/{name[:8]}/{path.name}"
    need(path.parent.name == name[:8], f"{path} is in the wrong timeline's folder")
    limit = SEGMENT if not name.endswith((".history", ".backup")) else 1 << 20
    if encrypted:
        with path.open("rb") as file:
            pieces = store.opened(file, key)
            text, _, dek = next(pieces)
            packed = b"".join(pieces)
            file.seek(0)
            dek_id = file.read(38)[22:]
        context = json.loads(text)
        wanted = {
            "format": 1, "role": "wal", "system": system, "timeline": int(name[:8], 16), "name": name,
            "path": key, "codec": "zstd",
        }  # fmt: skip
        need(
            all(context.get(k) == v for k, v in wanted.items()),
            f"{key} has a mismatched header, for {context.get('name')}",
        )
        need(context["packed"] == len(packed), f"{key} does not have the size in its header")
    else:
        need(store.key is None, f"{key} is unencrypted and cannot be authenticated; use `-` as the key")
        packed = path.read_bytes()
    try:
        need(
            0 <= zstandard.get_frame_parameters(packed).content_size <= limit,
            f"{key} declares an invalid uncompressed size",
        )
        data = zstandard.ZstdDecompressor().decompress(packed, max_output_size=limit, allow_extra_data=False)
    except zstandard.ZstdError as error:
        raise Bad(f"{key} cannot be decompressed: {error}") from None
    if encrypted:
        digest_key = hkdf(dek, dek_id, b"matriarch/wal-digest/1", 32)
        mac = hmac.digest(digest_key, data, "sha256").hex()
        need(hmac.compare_digest(mac, context["digest"]), f"{key} does not match its digest")
    return name, data


def check_segment(name, data, system):
    if name.endswith((".history", ".backup")):
        return
    need(len(data) == SEGMENT, f"{name} has {len(data)} bytes, which is not a whole WAL segment")
    magic, info, line, address, _, its_system, size, page = struct.unpack_from("=HHIQI4xQII", data)
    start = int(name[8:16], 16) * (1 << 32) + int(name[16:24], 16) * SEGMENT
    right = magic >> 8 == 0xD1 and info & 2 and its_system == system and address == start and size == SEGMENT
    need(right and page == 8192 and 1 <= line <= int(name[:8], 16), f"{name} has an unexpected WAL header")


def gaps(names):
    """Yield a message for each gap between two segments of the same timeline."""
    by_line = {}
    for name in names:
        if len(name) == 24:
            by_line.setdefault(name[:8], []).append(int(name[8:16], 16) * 256 + int(name[16:24], 16))
    for line, numbers in sorted(by_line.items()):
        for before, after in zip(sorted(numbers), sorted(numbers)[1:], strict=False):
            if after != before + 1:
                yield f"timeline {int(line, 16)}: {after - before - 1} segments are missing after number {before:X}"


# Commands


def compare_with_bundle(path, found):
    """Compare the manifests with the bundle's, to detect a store that was rolled back or lost backups."""
    if path == "-" or not Path(path).read_bytes().lstrip().startswith(b"{"):
        return
    here = {f"manifests/{m['name']}": sha256(m["raw"]) for m in found}
    for known in json.loads(Path(path).read_bytes())["newest"]:
        digest = here.get(known["manifest"])
        if digest is None:
            print(
                f"note: {known['manifest']} is in the bundle but not in the store (expired or deleted)", file=sys.stderr
            )
        need(digest in (None, known["sha256"]), f"{known['manifest']} does not match the digest in the bundle")


def suspect(manifest):
    """Return whether a physical backup found damaged pages when it was taken."""
    return ((manifest["body"] or {}).get("physical") or {}).get("pages") == "suspect"


def choose(found, wanted, accepts):
    usable = [m for m in found if m["body"] is not None]
    need(usable, "the store has no readable manifest, so there is no backup to restore")
    if wanted is None:
        broken = [m for m in found if m["body"] is None]
        need(not broken, f"manifests/{broken[0]['name'] if broken else ''} is damaged; choose a backup with --id")
        good = [m for m in usable if accepts or not suspect(m)]
        need(good, "every backup contains damaged pages; pass --accept-suspect to restore one anyway")
        chosen = max(good, key=lambda m: (m["body"]["sequence"], m["body"]["finished"]))
    else:
        some = [m for m in usable if wanted in (m["body"]["id"], m["body"]["name"], m["body"]["file"])]
        need(len(some) == 1, f"{len(some)} backups are named {wanted}")
        chosen = some[0]
    need(chosen["error"] is None, f"manifests/{chosen['name']}: {chosen['error']}")
    damaged = "the backup contains damaged pages; choose another one, or pass --accept-suspect"
    need(accepts or not suspect(chosen), f"{chosen['body']['name']}: {damaged}")
    return chosen


def one_backup(store, manifest, found, out, wal):
    if manifest["body"]["kind"] == "logical":
        return restore_logical(store, manifest, out)
    return restore_physical(store, manifest, found, out, wal)


def run(given):
    if given.what == "bundle":
        bundle = json.loads(Path(given.key).read_bytes())
        print(bundle["instructions"])
        print(json.dumps({k: bundle[k] for k in bundle if k not in ("instructions", "decryptor")}, indent=2))
        return
    store = Store(given.store, read_key(given.key, given.private))
    if given.what == "object":
        with Path(given.store).open("rb") as file:
            store.folder = Path(given.store).parent
            pieces = store.opened(file, given.store)
            print(next(pieces)[0].decode(), file=sys.stderr)
            for piece in pieces:
                sys.stdout.buffer.write(piece)
            sys.stdout.buffer.flush()
        return
    out = None
    if given.what in ("backup", "wal"):
        need(given.out, "the OUT argument is required")
        out = Path(given.out)
        out.mkdir(mode=0o700, parents=True, exist_ok=True)
        need(not any(out.iterdir()), f"{out} is not empty")
    found = manifests(store)
    compare_with_bundle(given.key, found)
    if given.what == "list":
        for manifest in reversed(found):
            body = manifest["body"] or {"finished": "?", "kind": "?", "name": manifest["name"]}
            state = manifest["error"] or ("authentic, Suspect: damaged pages" if suspect(manifest) else "authentic")
            kind = "sqlite" if body.get("sqlite") else body["kind"]
            print(f"{body['finished']}  {kind:8}  {body['name']}  {state}")
            for change_sets in page_chains(store, manifest) if kind == "sqlite" else ():
                first, last = (change_sets[end][1].isoformat(timespec="milliseconds") for end in (0, -1))
                print(f"  {len(change_sets)} change sets from {first} to {last}")
    elif given.what == "backup":
        manifest = choose(found, given.id, given.accept_suspect)
        change_sets = []
        if manifest["body"].get("sqlite") and (given.id is None or given.time):
            manifest, change_sets = choose_state(store, [manifest] if given.id else found, manifest, given.time)
        else:
            need(given.time is None, "--time applies only to SQLite")
        try:
            size = one_backup(store, manifest, found, out, given.wal)
            if change_sets:
                apply_pages(store, manifest, change_sets, out / "backup.db")
                size = (out / "backup.db").stat().st_size
        except BaseException:
            for path in out.iterdir():  # OUT was empty before, so this deletes only our own output
                shutil.rmtree(path) if path.is_dir() else path.unlink()
            raise
        print(f"{manifest['body']['name']}: {size} bytes in {out}, every check passed")
    elif given.what == "wal":
        names = []
        for name, data in archived(store):
            (out / name).write_bytes(data)
            names.append(name)
        os.sync()
        print(f"{len(names)} files in {out}, every check passed")
        for gap in gaps(names):
            print(f"note: {gap}", file=sys.stderr)
    else:
        bad = [f"manifests/{m['name']}: {m['error']}" for m in found if m["error"]] + list(chain(found))
        names, histories = [], {}
        try:
            for name, data in archived(store):
                names.append(name)
                if name.endswith(".history"):
                    histories[int(name[:8], 16)] = data
            print(f"WAL archive: {len(names)} files, well")
        except Bad as error:
            bad.append(f"WAL archive: {error}")
            names = []
        physical = [m for m in found if not m["error"] and m["body"]["kind"] == "physical" and not suspect(m)]
        for manifest in found:
            if not manifest["error"]:
                name = manifest["body"]["name"]
                try:
                    size = one_backup(store, manifest, found, None, None)
                    need(not suspect(manifest), "the backup contains damaged pages")
                    for change_sets in page_chains(store, manifest):
                        apply_pages(store, manifest, change_sets, None)
                    print(f"{name}: {size} bytes, well")
                except Bad as error:
                    bad.append(f"{name}: {error}")
        for manifest in physical:
            if names and (lost := missing_after(manifest, names, histories)):
                lost = f"WAL archive: {lost} ({manifest['body']['name']})"
                if manifest is max(physical, key=lambda m: m["body"]["sequence"]):
                    bad.append(lost)  # a gap after an older backup is only a note: a newer one covers it
                else:
                    print(f"note: {lost}", file=sys.stderr)
        bad += list(gaps(names))
        need(not bad, "; ".join(bad))


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("what", choices=("list", "verify", "backup", "wal", "object", "bundle"))
    parser.add_argument("key")
    parser.add_argument("store", nargs="?")
    parser.add_argument("out", nargs="?")
    parser.add_argument("--id", help="the backup to restore (default: the newest)")
    parser.add_argument("--time", type=datetime.fromisoformat, help="for SQLite, such as 2026-03-01T14:05:00Z")
    parser.add_argument("--accept-suspect", action="store_true", help="allow a backup with damaged pages")
    parser.add_argument("--wal", help="directory with the WAL to replay after a physical backup")
    parser.add_argument("--private", help="private key that opens a recovery bundle")
    given = parser.parse_args()
    os.umask(0o077)  # only the owner may read the decrypted data
    if given.what != "bundle" and given.store is None:
        parser.error("the store argument is required")
    if given.time is not None and given.time.tzinfo is None:
        parser.error("--time needs a zone, as in 2026-03-01T14:05:00Z")
    try:
        run(given)
    except (Bad, InvalidTag, OSError, ValueError, KeyError, TypeError, struct.error, UnicodeError) as error:
        sys.exit(f"refused: {str(error) or type(error).__name__}")


if __name__ == "__main__":
    main()
