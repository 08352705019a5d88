# SPDX-License-Identifier: Apache-2.0
"""regions.json: encoded region directories, placement of new regions, names and types. Follows
docs/internals/regions.md and uses no mcomp code."""

import struct
import zlib

ABOUT = "The directory of regions: README.md tells the form."
PAGE, ENTRY = 4096, 256
KIB, MIB = 2**10, 2**20
K = 64 * KIB
IN_USE, DROPPED = 1, 2
CREATED = 1797882703649775110
LONG_NAME = "a" + "b/c.d_e-F9" * 6 + "end"


def header(places=16, used=0, generation=1, next_id=1, version=1, magic=b"mcompdir"):
    return struct.pack("<8sIIQQI", magic, version, places, generation, next_id, used) + bytes(4)


def region(name, address, length, **more):
    return {
        "name": name,
        "address": address,
        "length": length,
        "id": 1,
        "alignment": 64,
        "created_ns": CREATED,
        "in_place": False,
        "one_node": False,
        "state": IN_USE,
        "type": "",
        "shape": [],
        "protected": False,
        "placeholder": None,
        "hashes": (0, 0),
        **more,
    }


def entry(one):
    flags = one["in_place"] + 2 * one["one_node"] + 4 * one["protected"] + 8 * (one["placeholder"] is not None)
    shape = one["shape"] + [0] * (8 - len(one["shape"]))
    plain, extended = (one["address"], one["length"], one["type"].encode(), len(one["shape"])), (0, 0, b"", 0)
    if one["placeholder"] is not None:
        plain, extended = (one["placeholder"], 1, b"", 0), plain
    return struct.pack(
        "<QIIQQQQ24sII64s8QQQ24sII",
        one["id"],
        one["state"],
        flags,
        *plain[:2],
        one["alignment"],
        one["created_ns"],
        *plain[2:],
        extended[3],
        one["name"].replace(":", ".-").encode(),
        *shape,
        *extended[:3],
        *one["hashes"],
    )


def tail(header_page, entries):
    """Return the last bytes of the grid: the entries, last slot first, then the header page."""
    return (b"".join(reversed(entries)) + header_page).hex() + f"+00*{PAGE - len(header_page)}"


def format_region(one):
    """Format a region as clients do, with 64-bit numbers as strings."""
    out = {key: one[key] for key in ("name", "type", "in_place", "one_node")}
    out.update({key: str(one[key]) for key in ("address", "length", "id", "alignment", "created_ns")})
    return out | {"shape": [str(n) for n in one["shape"]]}


JOBS = region("jobs", 4096, 1000, id=3)
PRICES = region("prices", 0, 24, id=5, type="<f8", shape=[3], alignment=4096)
ACROSS = region(LONG_NAME, K - 100, 200, id=2**64 - 2, one_node=False, alignment=4, in_place=True)
CUBE = region(
    "a/cube.of-8_dimensions", 8192, 2 * 6 * 8, id=1, type="<M8[25ns]", shape=[1, 2, 1, 3, 1, 1, 2, 1], one_node=True
)
SCALAR = region("Scalar", 64, 8, id=9, type=">u4", shape=[2])
DROPPED_REGION = region("gone", 16384, 4096, id=4, state=DROPPED)
COLONS = region("dict/tenant:42.:-cart:", 128, 64, id=2)
FREE = bytes(ENTRY)
PLACEHOLDER = region("mcomp/placeholder", 2 * K, 64, id=2, one_node=True, protected=True)
ADDED = region("added", 4 * K - 8, 48, id=6, type="<f8", shape=[2, 3], protected=True, placeholder=2 * K)

# name, header, entries by slot, regions in order of their addresses (or the error)
DIRECTORIES = [
    ("none", bytes(40), [], "NOT_FOUND"),
    ("other_bytes", b"somebody's own data", [], "NOT_FOUND"),
    ("empty", header(), [], []),
    ("one", header(used=1, generation=7, next_id=4), [entry(JOBS)], [JOBS]),
    ("in_order_of_addresses", header(used=3, next_id=6), [entry(JOBS), FREE, entry(PRICES)], [PRICES, JOBS]),
    ("dropped_has_no_name", header(used=2, next_id=6), [entry(DROPPED_REGION), entry(JOBS)], [JOBS]),
    ("across_nodes_with_the_longest_name", header(used=1, next_id=2**64 - 1), [entry(ACROSS)], [ACROSS]),
    ("eight_dimensions", header(used=1, next_id=2), [entry(CUBE)], [CUBE]),
    (
        "all_places",
        header(places=16, used=16, next_id=17),
        [entry(region(f"r{i}", 64 * i, 64, id=i + 1)) for i in range(16)],
        [region(f"r{i}", 64 * i, 64, id=i + 1) for i in range(16)],
    ),
    ("big_endian_type", header(used=1, next_id=10), [entry(SCALAR)], [SCALAR]),
    ("colons_are_shown", header(used=1, next_id=3), [entry(COLONS)], [COLONS]),
    ("later_format", header(version=2), [], "FAILED_PRECONDITION"),
    ("more_used_than_places", header(places=16, used=17), [], "DATA_LOSS"),
    ("larger_than_a_node", header(places=1000), [], "DATA_LOSS"),
    ("no_places", header(places=0), [], "DATA_LOSS"),
    ("id_0_comes_next", header(next_id=0), [], "DATA_LOSS"),
    ("entry_overwritten", header(used=1, next_id=4), [b"\xff" * ENTRY], "DATA_LOSS"),
    (
        "entry_reaches_into_the_directory",
        header(used=1, next_id=4),
        [entry(region("long", 0, 3 * K - 4096))],
        "DATA_LOSS",
    ),
    ("entry_wraps_around", header(used=1, next_id=4), [entry(region("long", 64, 2**64 - 32))], "DATA_LOSS"),
    ("entry_without_bytes", header(used=1, next_id=4), [entry(region("none", 64, 0))], "DATA_LOSS"),
    ("entry_with_a_bad_name", header(used=1, next_id=4), [entry(region("0x40", 64, 1))], "DATA_LOSS"),
    (
        "entry_with_a_stored_colon",
        header(used=1, next_id=4),
        [entry(region("a/b", 64, 1)).replace(b"a/b", b"a:b")],
        "DATA_LOSS",
    ),
    (
        "entry_with_another_length_than_its_array",
        header(used=1, next_id=4),
        [entry(region("array", 64, 25, type="<f8", shape=[3]))],
        "DATA_LOSS",
    ),
    (
        "extended_entry",
        header(used=3, next_id=7),
        [entry(ADDED), entry(PLACEHOLDER), entry(JOBS)],
        [JOBS, PLACEHOLDER, ADDED],
    ),
    ("extended_entry_unprotected", header(used=1, next_id=7), [entry({**ADDED, "protected": False})], "DATA_LOSS"),
    (
        "extended_entry_on_an_initial_node",
        header(used=1, next_id=7),
        [entry({**ADDED, "address": 3 * K - 8})],
        "DATA_LOSS",
    ),
    (
        "extended_entry_beyond_node_255",
        header(used=1, next_id=7),
        [entry({**ADDED, "address": 256 * K - 47})],
        "DATA_LOSS",
    ),
    ("extended_entry_wraps_around", header(used=1, next_id=7), [entry({**ADDED, "address": 2**64 - 8})], "DATA_LOSS"),
    (
        "extended_entry_points_into_the_directory",
        header(used=1, next_id=7),
        [entry({**ADDED, "placeholder": 3 * K - 4096})],
        "DATA_LOSS",
    ),
    ("plain_entry_on_an_added_node", header(used=1, next_id=7), [entry({**ADDED, "placeholder": None})], "DATA_LOSS"),
    (
        "hash_range_backwards",
        header(used=1, next_id=4),
        [entry({**JOBS, "protected": True, "hashes": (5, 5)})],
        "DATA_LOSS",
    ),
]

# name, the parts of the split dictionary "d" as (region name, first hash, last hash), and whether they cover each key
# once
SEED, LAST = 0x0123456789ABCDEF, 2**32 - 1
KEYS = [b"a", b"ana", b"bo", bytes(4), b"\xff" * 4, b"apples"]
ANA = zlib.crc32(b"ana")
SPLITS = [
    ("one_part", [("dict/d", 0, LAST)], True),
    (
        "numbers_say_nothing_about_order",
        [("dict-1/d", 2**31, LAST), ("dict/d", 0, 2**30 - 1), ("dict-7/d", 2**30, 2**31 - 1)],
        True,
    ),
    ("key_at_the_end_of_a_range", [("dict/d", 0, ANA), ("dict-1/d", ANA + 1, LAST)], True),
    ("key_at_the_start_of_a_range", [("dict/d", 0, ANA - 1), ("dict-1/d", ANA, LAST)], True),
    (
        "other_regions_are_no_parts",
        [("dict/d", 0, 9), ("dict-1/d", 0, 0), ("dict-2/dd", 5, LAST), ("dict-2/d", 10, LAST)],
        True,
    ),
    ("gap", [("dict/d", 0, 9), ("dict-1/d", 11, LAST)], False),
    ("overlap", [("dict/d", 0, 10), ("dict-1/d", 10, LAST)], False),
    ("end_is_missing", [("dict/d", 0, LAST - 1)], False),
]

# name, segment size, nodes, directory slots, existing regions as (address, length), request as (length, alignment,
# node), expected address
PLACEMENTS = [
    ("first_address", K, 3, 16, [], (10, 64, None), 0),
    ("behind_the_first", K, 3, 16, [(0, 10)], (10, 64, None), 64),
    ("into_a_hole", K, 3, 16, [(0, 64), (128, 64)], (64, 64, None), 64),
    ("hole_too_small", K, 3, 16, [(0, 64), (128, 64)], (65, 64, None), 192),
    ("hole_too_small_once_aligned", K, 3, 16, [(0, 65), (4096, 64)], (4000, 64, None), 4160),
    ("whole_page", K, 3, 16, [(0, 1)], (4096, 4096, None), 4096),
    ("node_asked_for", K, 3, 16, [], (10, 64, 1), K),
    ("node_asked_for_is_full", K, 3, 16, [(K + 64, K - 64)], (65, 64, 1), None),
    ("rather_one_node_than_a_border", K, 3, 16, [(0, K - 64)], (128, 64, None), K),
    ("across_nodes_if_need_be", K, 3, 16, [(64, 10)], (K + 1, 64, None), 128),
    ("up_to_the_directory", K, 1, 16, [], (K - 8192, 64, None), 0),
    ("not_into_the_directory", K, 1, 16, [], (K - 8191, 64, None), None),
    ("larger_than_the_grid", K, 3, 16, [], (2**64 - 1, 1, None), None),
    ("alignment_beyond_the_grid", K, 3, 16, [(0, 1)], (1, 2**63, None), None),
    ("node_without_whole_alignment", 12 * KIB, 3, 16, [(0, 1)], (4096, 8192, 1), 16 * KIB),
]

# the same with 16 slots, and the number of added nodes in their place
ADDED_PLACEMENTS = [
    ("initial_nodes_first", K, 1, 2, [], (10, 64, None), 0),
    (
        "across_initial_nodes_before_an_added_one",
        K,
        2,
        2,
        [(0, K - 64), (K + 64, K - 8192 - 64)],
        (128, 64, None),
        K - 64,
    ),
    ("added_node_if_the_others_are_full", K, 1, 2, [(0, K - 8192)], (10, 64, None), K),
    ("added_node_asked_for", K, 1, 2, [], (10, 64, 2), 2 * K),
    ("across_added_nodes_but_not_the_directory", K, 1, 2, [], (K + 1, 64, None), K),
    ("up_to_the_end_of_the_last_node", K, 1, 1, [], (K - 8192, 64, 1), K),
    ("end_of_the_last_node_stays_free", K, 1, 1, [], (K - 8191, 64, 1), None),
    ("all_of_another_added_node", K, 1, 2, [], (K, 64, 1), K),
]

NAMES = [
    ("a", True),
    ("Z", True),
    ("jobs/2026-12.new_1", True),
    ("a" * 64, True),
    ("a" * 65, False),
    ("", False),
    ("9a", False),
    ("_a", False),
    ("a b", False),
    ("a+1", False),
    ("\u00e4", False),
    ("a:b", True),
    (":a", False),
    ("a:" + "b" * 61, True),
    ("a:" + "b" * 62, False),
    ("a" * 63 + ":", False),
]
SPELLINGS = ["plain.name-1", "tenant:42", "tenant.-42", "a:b.-c", "a::", "a.:-b", "a..--b", "a-.b", "a" * 62 + ":"]
TYPES = [
    ("<f8", 8),
    (">i2", 2),
    ("|u1", 1),
    ("|b1", 1),
    ("<c16", 16),
    ("<U3", 12),
    ("|S5", 5),
    ("|V24", 24),
    ("<M8[ns]", 8),
    ("<m8[25s]", 8),
    ("<M8", 8),
    ("<f0", 0),
    ("f8", 0),
    ("<x8", 0),
    ("<f8 ", 0),
    ("<f", 0),
    ("|O", 0),
    ("|O8", 0),
    ("<M8[", 0),
    ("<M8[]", 0),
    ("", 0),
    ("<f08", 0),
    ("|S99999999999999999999", 0),
]


# numpy's name and its exact notation, or "" if the type does not exist or is not plain data
TYPE_NAMES = [
    ("f8", "<f8"),
    ("i4", "<i4"),
    ("u1", "|u1"),
    ("float64", "<f8"),
    ("int32", "<i4"),
    ("uint8", "|u1"),
    ("float32", "<f4"),
    ("bool", "|b1"),
    ("?", "|b1"),
    ("d", "<f8"),
    ("f", "<f4"),
    ("e", "<f2"),
    ("b", "|i1"),
    ("B", "|u1"),
    ("int", "<i8"),
    ("float", "<f8"),
    ("double", "<f8"),
    ("longlong", "<i8"),
    ("complex", "<c16"),
    ("complex64", "<c8"),
    ("half", "<f2"),
    ("int16", "<i2"),
    ("uint64", "<u8"),
    ("=f8", "<f8"),
    (">d", ">f8"),
    ("=u1", "|u1"),
    ("S5", "|S5"),
    ("U5", "<U5"),
    (">U5", ">U5"),
    ("V16", "|V16"),
    ("M8[ns]", "<M8[ns]"),
    ("datetime64[25s]", "<M8[25s]"),
    ("timedelta64[ms]", "<m8[ms]"),
    ("M8", "<M8"),
    ("<f8", "<f8"),
    (">u2", ">u2"),
    ("", ""),
    ("<f1", ""),
    ("|b2", ""),
    ("<i3", ""),
    (">u16", ""),
    ("<c4", ""),
    ("<M4[s]", ""),
    ("<m80", ""),
    ("<M8[days]", ""),
    ("<M8[25]", ""),
    ("f3", ""),
    ("i16", ""),
    ("u", ""),
    ("float65", ""),
    ("Float64", ""),
    ("f8 ", ""),
    ("b byte", ""),
    ("O", ""),
    ("object", ""),
    ("S", ""),
    ("U0", ""),
    ("M4[s]", ""),
    ("f8[s]", ""),
    ("<", ""),
    ("<<f8", ""),
    ("8", ""),
    ("datetime65", ""),
    ("S99999999999", ""),
]


def split_case(name, parts, is_valid):
    regions = [
        region(part, 64 * i, 64, id=i + 1, alignment=K, one_node=True, protected=bool(last), hashes=(first, last))
        for i, (part, first, last) in enumerate(parts)
    ]
    split = {"region": "dict/d", "seed": str(SEED)}
    if is_valid:
        split["keys"] = [
            {"key": key.hex(), "region": part, "id": str(SEED ^ (first << 32 | last))}
            for key in KEYS
            for part, first, last in parts
            if last and part.endswith("/d") and first <= zlib.crc32(key) <= last
        ]
    return {
        "name": f"split_{name}",
        "segment_size": str(K),
        "nodes": 3,
        "regions": [format_region(one) for one in regions],
        "split": split,
        "tail": tail(header(used=len(parts), next_id=len(parts) + 1), [entry(one) for one in regions]),
    }


def placement_case(name, k, nodes, places, taken, request, address):
    length, alignment, node = request
    return {
        "name": f"place_{name}",
        "segment_size": str(k),
        "nodes": nodes,
        "places": places,
        "taken": [{"address": str(at), "length": str(size)} for at, size in taken],
        "length": str(length),
        "alignment": str(alignment),
        "node": node,
        "address": None if address is None else str(address),
    }


def cases():
    out = []
    for name, header_page, entries, expected in DIRECTORIES:
        case = {"name": f"read_{name}", "segment_size": str(K), "nodes": 3, "tail": tail(header_page, entries)}
        out.append(
            case
            | (
                {"error": expected}
                if isinstance(expected, str)
                else {"regions": [format_region(one) for one in expected]}
            )
        )
    out += [split_case(*row) for row in SPLITS] + [placement_case(*row) for row in PLACEMENTS]
    out += [
        placement_case(name, k, nodes, 16, *rest) | {"added_nodes": added}
        for name, k, nodes, added, *rest in ADDED_PLACEMENTS
    ]
    out.append(
        {
            "name": "names",
            "names": [{"name": name, "valid": valid} for name, valid in NAMES],
            "spellings": [
                {"given": name, "shown": name.replace(".-", ":"), "stored": name.replace(":", ".-")}
                for name in SPELLINGS
            ],
        }
    )
    out.append({"name": "types", "types": [{"type": name, "bytes": str(size)} for name, size in TYPES]})
    out.append({"name": "type_names", "type_names": [{"name": name, "type": type} for name, type in TYPE_NAMES]})
    return out
