# SPDX-License-Identifier: Apache-2.0
"""Snapshot files as docs/reference/snapshot-format.md describes them, sound ones and such that lie. No code of mcomp's."""
import struct

import stock

PAGE, WINDOW, HEAD, BLOCK_CHUNKS = 4096, 262144, 4096, 1024
MAGIC, END = b"MCSNAP1\n", b"MCSEND1\n"
RUN = 64  # bytes that are worth a block of their own when packed
TABLE = []
for _number in range(256):
    for _ in range(8):
        _number = _number >> 1 ^ (0x82F63B78 if _number & 1 else 0)
    TABLE.append(_number)


def crc32c(data):
    crc = 0xFFFFFFFF
    for byte in data:
        crc = crc >> 8 ^ TABLE[(crc ^ byte) & 0xFF]
    return crc ^ 0xFFFFFFFF


def pack(data, tell_size=True):
    """One zstd frame (RFC 8878) of data in blocks of two kinds: bytes as they are, and one byte so many times. Without the size of what it
    unpacks to, a reader must know that itself."""
    blocks, at = [], 0
    while at < len(data):
        end = at
        while end < len(data) and data[end] == data[at] and end - at < 1 << 17:
            end += 1
        if end - at >= RUN:
            blocks.append((1, end - at, data[at:at + 1]))
        elif blocks and blocks[-1][0] == 0:
            blocks[-1] = (0, blocks[-1][1] + end - at, blocks[-1][2] + data[at:end])
        else:
            blocks.append((0, end - at, data[at:end]))
        at = end
    out = b"\x28\xb5\x2f\xfd" + (struct.pack("<BI", 0xA0, len(data)) if tell_size else b"\x00\x40")  # a window of 256 KiB
    for number, (kind, size, content) in enumerate(blocks):
        out += (size << 3 | kind << 1 | (number == len(blocks) - 1)).to_bytes(3, "little") + content
    return out


class Image:
    """A file under construction. What is given as a lie takes the place of a field that would be right; checksums of what has it are right all the same."""

    def __init__(self, snapshot, segment_size, nodes, **header):
        self.pb = snapshot
        self.k, self.nodes = segment_size, nodes
        self.body = b""
        self.chunks = {}  # node: [(address, offset, crc)] that are in no block yet
        self.blocks = []  # (first address, last address, offset, crc)
        self.count = self.pages = 0
        self.header = header

    def put(self, record, **kind):
        """Append a record; its offset."""
        offset = HEAD + len(self.body)
        self.body += record if record else stock.frame(self.pb.Record(**kind).SerializeToString(deterministic=True))
        return offset

    def chunk(self, address, pages, frame=None, **lie):
        """pages: {number in the window: its bytes}. frame: them packed by zstd."""
        bits, data = sum(1 << number for number in pages), b"".join(pages[number] for number in sorted(pages))
        fields = {"address": address, "pages": bits, "crc32c": crc32c(struct.pack("<2Q", address, bits) + data),
                  "compression": 2 if frame else 1, "data_crc32c": crc32c(frame) if frame else 0, "data": frame or data}
        offset = self.put(None, chunk=self.pb.Chunk(**{**fields, **lie}))
        node = address // self.k
        self.chunks.setdefault(node, []).append((address, offset, fields["crc32c"]))
        self.count += 1
        self.pages += len(pages)
        if len(self.chunks[node]) == BLOCK_CHUNKS:
            self.block(node)
        return offset

    def block(self, node, **lie):
        """The index block of the node's chunks since the last one."""
        rows = self.chunks.pop(node)
        addresses, offsets, crcs = zip(*rows)
        begin = len(self.body)
        offset = self.put(None, index_block=self.pb.IndexBlock(**{"node": node, "address": addresses, "offset": offsets, "crc32c": crcs, **lie}))
        self.blocks.append((addresses[0], addresses[-1], offset, crc32c(self.body[begin:])))

    def head(self, more, lie):
        """(The file's first bytes, the header). more: encoded fields that this version does not know."""
        fields = {"format_version": 1, "grid": "vectors", "segment_size": self.k, "nodes": self.nodes, "page_bytes": PAGE, "chunk_bytes": WINDOW,
                  "round": 0x100, "cut_utc_ns": 1770113472000000000, "pages_stored": self.pages, "written_by": "test/vectors"}
        header = self.pb.Header(**{**fields, **self.header, **lie})
        inner = header.SerializeToString(deterministic=True) + more
        room = HEAD - len(MAGIC) - 2 - 3  # the lengths of the record and of the header take two bytes each, the header's tag one
        inner += b"\xfa\x07" + stock.varint(room - len(inner) - 4) + bytes(room - len(inner) - 4)
        return MAGIC + stock.frame(b"\x0a" + stock.frame(inner)), header

    def finish(self, more=b"", head=None, header=None, index=None, trailer=None):
        """(The whole file, its header). head: the first 4096 bytes; header, index, trailer: lies."""
        for node in sorted(self.chunks):
            self.block(node)
        firsts, lasts, offsets, crcs = zip(*sorted(self.blocks)) if self.blocks else ((), (), (), ())
        begin = len(self.body)
        lists = {"first_address": firsts, "last_address": lasts, "offset": offsets, "crc32c": crcs, "chunks": self.count}
        offset = self.put(index if isinstance(index, bytes) else None, index=self.pb.Index(**{**lists, **(index if isinstance(index, dict) else {})}))
        first, told = self.head(more, header or {})
        first = head or first
        assert len(first) == HEAD
        fields = {"version": 1, "head_crc": crc32c(first), "index_offset": offset, "index_bytes": len(self.body) - begin,
                  "index_crc": crc32c(self.body[begin:]), "nodes": self.nodes, "file_bytes": HEAD + len(self.body) + 64, "segment_size": self.k,
                  **(trailer or {})}
        end = struct.pack("<8s2I2Q2I2QI", END, *fields.values(), 0)
        return first + self.body + end + struct.pack("<I", crc32c(end)), told
