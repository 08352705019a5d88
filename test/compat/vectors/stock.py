# SPDX-License-Identifier: Apache-2.0
"""The messages of proto/*.proto through protoc and the stock Python library of protobuf; frames by hand. No code of mcomp's."""
import importlib
import pathlib
import subprocess
import sys
import tempfile

ROOT = pathlib.Path(__file__).resolve().parents[3]
SKIPPED = 77  # what ctest takes for "cannot be done here"


def load():
    """(mcomp_pb2, snapshot_pb2), compiled now; ends the process with SKIPPED if protoc or the library is not here."""
    try:
        import google.protobuf  # noqa: F401
    except ImportError:
        print("needs the Python library of protobuf (pip install protobuf)", file=sys.stderr)
        sys.exit(SKIPPED)
    with tempfile.TemporaryDirectory(prefix="mcomp-vectors-") as folder:
        try:
            subprocess.run(["protoc", f"--proto_path={ROOT / 'proto'}", f"--python_out={folder}", "mcomp.proto", "snapshot.proto"], check=True, timeout=600)
        except FileNotFoundError:
            print("needs protoc (Debian: protobuf-compiler)", file=sys.stderr)
            sys.exit(SKIPPED)
        sys.path.insert(0, folder)
        try:
            sys.dont_write_bytecode = True
            return importlib.import_module("mcomp_pb2"), importlib.import_module("snapshot_pb2")
        finally:
            sys.path.remove(folder)


def varint(value, size=0):
    """A varint; with size, padded to so many bytes."""
    out = bytearray()
    while True:
        out.append(value & 0x7F)
        value >>= 7
        if not value and len(out) >= size:
            return bytes(out)
        out[-1] |= 0x80


def frame(body, prefix=0):
    """A message with its length before it, as a varint of `prefix` bytes if given."""
    return varint(len(body), prefix) + body


def take_varint(data, at=0):
    """(value, position behind it), or (None, at) when data ends inside."""
    value = shift = 0
    for i in range(at, len(data)):
        value |= (data[i] & 0x7F) << shift
        shift += 7
        if data[i] < 0x80:
            if value >> 64:
                raise ValueError("a varint over 64 bits")
            return value, i + 1
        if shift >= 70:
            raise ValueError("a varint of more than 10 bytes")
    return None, at


def hex_text(data):
    """Bytes in the form of the vectors: a long run of one byte as 00*4096."""
    parts, plain, at = [], bytearray(), 0
    while at < len(data):
        end = at
        while end < len(data) and data[end] == data[at]:
            end += 1
        if end - at >= 64:
            if plain:
                parts.append(plain.hex())
                plain = bytearray()
            parts.append(f"{data[at]:02x}*{end - at}")
        else:
            plain += data[at:end]
        at = end
    if plain or not parts:
        parts.append(plain.hex())
    return "+".join(parts)


def hex_bytes(text):
    """The other way."""
    out = bytearray()
    for part in text.split("+"):
        digits, star, count = part.partition("*")
        out += bytes.fromhex(digits) * (int(count) if star else 1)
    return bytes(out)
