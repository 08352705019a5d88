# SPDX-License-Identifier: Apache-2.0
"""snapshot.json and the files in snapshot/. They are sparse, or packed, so that they are small."""
from google.protobuf import json_format

import stock
from image import HEAD, PAGE, WINDOW, Image, pack

ABOUT = "Snapshot files: README.md tells the form."

# 128 lines, packed by zstd 1.5.4 (-19): with literals, matches and entropy coding, and with a checksum of zstd's own.
BOTTLES = b"".join(b"%03d bottles of beer on the wall\n" % number for number in range(128))
BOTTLES_PACKED = bytes.fromhex("""
28b52ffd64000fbd0400e28a1b14a0a90d8051ea37911e006e447677f7e6b586532389674537ad269e15dd5f4d3c2bbafdd5c4b3a27b5713cf8a6e5d4d3c2bba7335f1ace8c6d5c4
b3a2fb5613cf8a6e5b4d3c2bba6b35f1ace8a6d5c4b3a2fbab896745b781a208167308c5188741ce11cc7098e4148a7208c6767fa811a0dbfe77e0370311fcff27183fd4cff3e8
40910377e4a38f7cf4918f3eb28c1b4eaa02d951d527""")


def page(content, at=0):
    """A page of zeros but for this."""
    return content.rjust(at + len(content), b"\0").ljust(PAGE, b"\0")


def held(address, data):
    """A range and what the array has there."""
    return {"address": str(address), "length": str(len(data)), "hex": stock.hex_text(data)}


def span(address, length):
    return {"address": str(address), "length": str(length)}


def packed(image, address, pages, **more):
    return image.chunk(address, pages, frame=pack(b"".join(pages[number] for number in sorted(pages))), **more)


# ---- sound files ----

def sound(name, about, image, ranges, out_of_range=(), **more):
    data, header = image.finish(**more)
    shown = json_format.MessageToDict(header)
    return {"name": name, "about": about, "header": shown, "chunks": image.count, "ranges": ranges,
            "out_of_range": [span(*row) for row in out_of_range]}, data


def small_ones(pb):
    yield sound("all_zero", "No chunk, no index block.", Image(pb, 8192, 2), [held(0, bytes(16384)), held(16384, b"")],
                [(0, 16385), (16384, 1), (16385, 0), (2**64 - 1, 2), (2**63, 1)])
    image = Image(pb, 4096, 1, round=0xFFFFFFFF, cut_utc_ns=2**64 - 1, longest_pause_ns=1, duration_ns=2, freeze_ns=3, cut_ns=4, collect_ns=5,
                  pages_preserved=2**63, grid="G.a_t-1" * 9)
    image.chunk(0, {0: page(b"hello")})
    yield sound("one_page", "As it is. The header has all fields.", image, [held(0, page(b"hello")), held(1, b"ello\0"), held(4095, b"\0")], [(4096, 1)])
    image = Image(pb, 8192, 1)
    packed(image, 0, {1: page(b"\xff", PAGE - 1)})
    yield sound("header_has_more", "A later version of the software has added fields to the header: 100, a number, and 101, a text.", image,
                [held(8190, b"\0\xff")], more=b"\xa0\x06\x01\xaa\x06\x05later")


def zstd_frames(pb):
    image = Image(pb, 16384, 1)
    image.chunk(0, {0: BOTTLES}, frame=BOTTLES_PACKED)
    yield sound("packed", "As zstd itself packs text.", image, [held(0, BOTTLES), held(4090, BOTTLES[-6:] + b"\0")])
    image = Image(pb, 16384, 1)
    pages = {0: page(b"hello"), 3: b"\x5a" * PAGE}
    image.chunk(0, pages, frame=pack(pages[0] + pages[3], tell_size=False))
    yield sound("packed_without_size", "The zstd frame does not say what it unpacks to: the chunk's pages do.", image,
                [held(0, pages[0]), held(4096, bytes(8192)), held(12288, pages[3])])
    image = Image(pb, WINDOW, 1)
    packed(image, 0, {number: bytes([number + 1]) * PAGE for number in range(64)})
    yield sound("packed_whole_window", "All 64 pages: the top bit of `pages` is set.", image,
                [held(0, b"\1" * PAGE), held(63 * PAGE - 1, b"\x3f\x40"), held(WINDOW - 1, b"\x40"), held(31 * PAGE - 1, b"\x1f\x20")])


def three_nodes(pb):
    """Each node has a window of 64 pages and one of 3."""
    k = 274432
    image = Image(pb, k, 3)
    packed(image, 2 * k, {0: page(b"two")})
    packed(image, 0, {5: page(b"five"), 7: page(b"seven"), 63: page(b"end", PAGE - 3)})
    packed(image, k, {0: page(b"one"), 1: b"\1" * PAGE})
    image.block(2)
    packed(image, WINDOW, {0: page(b"short"), 2: page(b"border", PAGE - 6)})
    packed(image, k + WINDOW, {2: page(b"last of one", PAGE - 11)})
    image.chunk(2 * k + WINDOW, {1: BOTTLES}, frame=BOTTLES_PACKED)
    yield sound("three_nodes", "Windows begin anew with each node, and the last one of each is short. Chunks and blocks stand mixed.", image,
                [held(5 * PAGE, b"five\0"), held(6 * PAGE, bytes(PAGE) + b"seven"), held(WINDOW - 3, b"endshort"), held(k - 6, b"borderone\0"),
                 held(k + PAGE - 1, b"\0\1\1"), held(k + 2 * PAGE, bytes(WINDOW - 2 * PAGE)), held(2 * k - 11, b"last of onetwo\0"),
                 held(2 * k + WINDOW, bytes(PAGE) + BOTTLES + bytes(PAGE))], [(3 * k, 1), (3 * k - 1, 2)])


def added_nodes(pb):
    image = Image(pb, PAGE, 3, initial_nodes=2)
    packed(image, PAGE, {0: page(b"initial", PAGE - 7)})
    packed(image, 2 * PAGE, {0: page(b"added")})
    yield sound("added_node", "The array includes the added node.", image, [held(2 * PAGE - 7, b"initialadded")], [(3 * PAGE, 1)])
    yield damaged("header_more_initial_nodes", "It has more initial nodes than nodes.", "header", Image(pb, PAGE, 2, initial_nodes=3).finish()[0])


def large_ones(pb):
    image = Image(pb, 4096, 256)
    for node in range(0, 256, 5):
        packed(image, node * 4096, {0: bytes([node + 1 & 0xFF or 9]) * PAGE})
    yield sound("nodes_256", "As many nodes as there can be, each of one page.", image, [held(0, b"\1"), held(4095, b"\1\0"), held(250 * 4096 - 1, b"\0\xfb"),
                                                                                       held(255 * 4096, b"\t" * PAGE)], [(256 * 4096, 1)])
    k = 1026 * WINDOW
    image = Image(pb, k, 2)
    for number in range(1025):
        packed(image, number * WINDOW, {0: page(b"%04d" % number)})
    packed(image, k, {0: page(b"next")})
    yield sound("two_blocks", "1025 chunks of one node have two index blocks.", image,
                [held(0, b"0000"), held(1023 * WINDOW, b"1023"), held(1024 * WINDOW - 1, b"\0" + b"1024"), held(1025 * WINDOW - 1, bytes(9)),
                 held(k - 1, b"\0next")])
    k = 2**62 - 4096
    image = Image(pb, k, 2)
    last = k + (k - 1) // WINDOW * WINDOW
    packed(image, k - 4096 - (k - 4096) % WINDOW, {(k - 4096) % WINDOW // PAGE: page(b"end of 0", PAGE - 8)})
    packed(image, last, {(2 * k - 1 - last) // PAGE: page(b"end of 1", PAGE - 8)})
    yield sound("addresses_near_2_63", "The largest array that there can be.", image,
                [held(k - 8, b"end of 0\0"), held(2 * k - 8, b"end of 1"), held(2**62, bytes(8))],
                [(2 * k, 1), (2 * k - 1, 2), (2**64 - 1, 1)])


# ---- damaged files ----

def damaged(name, about, part, data, lost=(), still=()):
    case = {"name": name, "about": about, "damage": part}
    if lost:
        case["lost"] = [span(*row) for row in lost]
    if still:
        case["sound"] = list(still)
    return case, data


def sample(pb):
    """Two pages of text on each of three nodes."""
    image = Image(pb, 8192, 3)
    for node in range(3):
        packed(image, node * 8192, {0: page(b"first of %d" % node), 1: page(b"second of %d" % node)})
    return image


def flip(data, at):
    """One bit is another."""
    return data[:at] + bytes([data[at] ^ 4]) + data[at + 1:]


def damaged_ends(pb):
    data, _ = sample(pb).finish()
    yield damaged("magic_empty_file", "", "magic", b"")
    yield damaged("magic_of_text", "No snapshot at all.", "magic", b"grid = \"demo\"\n" * 400)
    yield damaged("magic_changed", "Only the magic number is another: all checksums are right.", "magic",
                  sample(pb).finish(head=b"MCSNAP2\n" + data[8:HEAD])[0])
    yield damaged("trailer_cut_in_header", "The beginning of a file.", "trailer", data[:1000])
    yield damaged("trailer_cut_behind_header", "", "trailer", data[:HEAD])
    yield damaged("trailer_missing", "Only the trailer is missing.", "trailer", data[:-64])
    yield damaged("trailer_last_byte_missing", "", "trailer", data[:-1])
    yield damaged("trailer_bit", "One bit of the trailer is another.", "trailer", flip(data, len(data) - 20))
    yield damaged("trailer_followed", "The file goes on behind its trailer.", "trailer", data + bytes(64))
    yield damaged("trailer_of_two_files", "Two sound files, one behind the other: the trailer tells of a shorter one.", "trailer", data + data)
    yield damaged("trailer_index_elsewhere", "The trailer is sound in itself, and its index does not end where the trailer begins.", "trailer",
                  sample(pb).finish(trailer={"index_offset": 4097})[0])
    yield damaged("trailer_index_before_all", "The index would begin at byte 2^64 - 1.", "trailer",
                  sample(pb).finish(trailer={"index_offset": 2**64 - 1, "index_bytes": len(data) - 64 + 1})[0])
    yield damaged("version_2", "A later format, with sound checksums. The error says so.", "version",
                  sample(pb).finish(header={"format_version": 2}, trailer={"version": 2})[0])
    yield damaged("version_2_with_other_index", "Of a later format nothing is known but where its version stands.", "version",
                  sample(pb).finish(header={"format_version": 2}, trailer={"version": 2, "index_offset": 9, "index_bytes": 9, "nodes": 0})[0])
    yield damaged("header_bit", "One bit of the header is another.", "header", flip(data, 30))
    yield damaged("header_bit_in_padding", "", "header", flip(data, 4000))
    yield damaged("header_other_nodes", "Header and trailer are sound in themselves, and differ.", "header", sample(pb).finish(header={"nodes": 2})[0])
    yield damaged("header_no_message", "With a sound checksum.", "header", sample(pb).finish(head=data[:11] + b"\xff" * 16 + data[27:HEAD])[0])


def damaged_index(pb):
    image = sample(pb)
    data, _ = image.finish()
    index = len(data) - 64 - 10
    yield damaged("index_bit", "", "index", flip(data, index))
    yield damaged("index_short_list", "With a sound checksum: three blocks, two offsets.", "index", sample(pb).finish(index={"offset": [4300, 4400]})[0])
    yield damaged("index_overlap", "Blocks whose ranges overlap.", "index",
                  sample(pb).finish(index={"first_address": [0, 0, 16384], "last_address": [8192, 8192, 16384]})[0])
    yield damaged("index_offset_outside", "A block behind the end of the file.", "index", sample(pb).finish(index={"offset": [4200, 4300, 2**40]})[0])
    yield damaged("index_no_index", "A record of another kind, with a sound checksum.", "index", sample(pb).finish(index=b"\x04\x1a\x02\x08\x01")[0])


def damaged_blocks(pb):
    lost, still = [(8192, 1), (12288, 4096)], [held(0, b"first of 0"), held(20480, b"second of 2")]

    def one(name, about, **lie):
        image = sample(pb)
        image.block(1, **lie)
        return damaged(name, about, "block", image.finish()[0], lost, still)

    image = sample(pb)
    image.block(1)
    yield damaged("block_bit", "", "block", flip(image.finish()[0], image.blocks[0][2] + 5), lost, still)
    yield one("block_short_list", "With a sound checksum: one chunk, no offset.", offset=[])
    yield one("block_other_address", "It names another chunk than the index says.", address=[0])
    yield one("block_offset_outside", "A chunk behind the end of the file.", offset=[2**40])


def damaged_chunks(pb):
    still = [held(0, b"first of 0"), held(20480, b"second of 2")]
    text, other = page(b"lost text"), page(b"other text")

    def one(name, about, pages=None, frame=None, **lie):
        """Node 1 has this chunk."""
        image = Image(pb, 8192, 3)
        packed(image, 0, {0: page(b"first of 0")})
        offset = image.chunk(8192, pages or {0: text}, frame, **lie)
        packed(image, 16384, {1: page(b"second of 2")})
        case, data = damaged(name, about, "chunk", image.finish()[0], [(8192, 1), (8190, 5)], still)
        return case, data, offset

    def changed(name, about, frame, at, new):
        case, data, offset = one(name, about, frame=frame)
        return case, data[:offset + at] + new + data[offset + at + len(new):]

    yield changed("chunk_bit", "In a page.", None, 1000, b"\x04")
    yield changed("chunk_bit_packed", "In the packed data.", pack(text), 50, b"\x04")
    yield changed("chunk_length", "The record would have 2^35 bytes.", pack(text), 0, b"\x80\x80\x80\x80\x80\x01")
    yield one("chunk_other_pages", "Packed pages that are not those of the checksum.", frame=pack(other))[:2]
    yield one("chunk_unpacks_to_more", "To 1 MiB.", frame=pack(text + bytes(2**20 - PAGE)))[:2]
    yield one("chunk_unpacks_to_more_unsaid", "The same, and the frame does not say so.", frame=pack(text + bytes(2**20 - PAGE), tell_size=False))[:2]
    yield one("chunk_unpacks_to_less", "", frame=pack(text[:-1]))[:2]
    yield one("chunk_no_zstd", "What should be packed is no zstd frame.", frame=b"lost text")[:2]
    yield one("chunk_short", "A page of 4095 bytes.", data=text[:-1])[:2]
    yield one("chunk_unknown_compression", "", compression=3)[:2]
    image = sample(pb)
    image.block(1, offset=[HEAD], crc32c=[image.chunks[0][0][2]])
    yield damaged("chunk_other_address", "The chunk where that of node 1 should be is sound, and of node 0.", "chunk", image.finish()[0], [(8192, 1)],
                  [held(0, b"first of 0"), held(20480, b"second of 2")])
    yield one("chunk_page_behind_window", "Page 2 of a window of 2 pages, with a sound checksum.", pages={0: text, 2: other}, frame=pack(text + other))[:2]


def cases(snapshot):
    rows = []
    for group in (small_ones, zstd_frames, three_nodes, added_nodes, large_ones, damaged_ends, damaged_index, damaged_blocks, damaged_chunks):
        rows += group(snapshot)
    out = []
    for case, _ in rows:
        row = {"name": case["name"], "file": f"snapshot/{case['name']}.mcsnap", **case}
        out.append({key: value for key, value in row.items() if value not in ("", [])})
    return out, {f"{case['name']}.mcsnap": data for case, data in rows}
