# SPDX-License-Identifier: Apache-2.0
"""split.json: rows of k, N, max_message, address, length, and the pieces as (node, address, length), or None where the range leaves the grid.

Rows of which the pieces are written out are the judge of the walk that makes those of the others."""
ABOUT = "Ranges of addresses as pieces: README.md tells the form."
KIB, GIB, TIB = 2**10, 2**30, 2**40
MAX64 = 2**64 - 1
K = 8 * KIB
ALL = object()

ROWS = [
    ("nothing_at_0", K, 3, K, 0, 0, []),
    ("nothing_at_border", K, 3, K, K, 0, []),
    ("nothing_at_end", K, 3, K, 3 * K, 0, []),
    ("nothing_behind_end", K, 3, K, 3 * K + 1, 0, None),
    ("first_byte", K, 3, K, 0, 1, [(0, 0, 1)]),
    ("last_byte", K, 3, K, 3 * K - 1, 1, [(2, 3 * K - 1, 1)]),
    ("last_byte_and_one_more", K, 3, K, 3 * K - 1, 2, None),
    ("behind_end", K, 3, K, 3 * K, 1, None),
    ("whole_node", K, 3, K, K, K, [(1, K, K)]),
    ("up_to_border", K, 3, K, K - 8, 8, [(0, K - 8, 8)]),
    ("one_over_border", K, 3, K, K - 8, 9, [(0, K - 8, 8), (1, K, 1)]),
    ("two_bytes_on_two_nodes", K, 3, K, 2 * K - 1, 2, [(1, 2 * K - 1, 1), (2, 2 * K, 1)]),
    ("word_on_two_nodes", K, 3, K, K - 4, 8, [(0, K - 4, 4), (1, K, 4)]),
    ("all_nodes", K, 3, K, 0, 3 * K, [(0, 0, K), (1, K, K), (2, 2 * K, K)]),
    ("all_but_the_ends", K, 3, K, 1, 3 * K - 2, [(0, 1, K - 1), (1, K, K), (2, 2 * K, K - 1)]),
    ("all_and_one_more", K, 3, K, 0, 3 * K + 1, None),
    ("max_message_exactly", K, 3, 4096, 100, 4096, [(0, 100, 4096)]),
    ("max_message_and_one", K, 3, 4096, 100, 4097, [(0, 100, 4096), (0, 4196, 1)]),
    ("max_message_counts_from_the_beginning", K, 3, 4096, 4095, 4097, [(0, 4095, 4096), (0, 8191, 1)]),
    ("max_message_and_border", K, 3, 5000, 100, 2 * K,
     [(0, 100, 5000), (0, 5100, 3092), (1, K, 5000), (1, K + 5000, 3192), (2, 2 * K, 100)]),
    ("max_message_over_segment", K, 3, GIB, 0, 2 * K, [(0, 0, K), (1, K, K)]),
    ("one_node", 4096, 1, 4096, 0, 4096, [(0, 0, 4096)]),
    ("one_node_behind", 4096, 1, 4096, 4096, 1, None),
    ("overflow", K, 3, K, MAX64, 1, None),
    ("overflow_to_0", K, 3, K, 1, MAX64, None),
    ("overflow_to_inside", K, 3, K, MAX64 - 7, 16, None),
    ("overflow_nothing", K, 3, K, MAX64, 0, None),
    ("length_max", K, 3, K, 0, MAX64, None),
    ("length_2_63", K, 3, K, 0, 2**63, None),
    ("segment_no_power_of_two", 12 * KIB, 5, 4096, 12 * KIB * 2 - 5, 4106,
     [(1, 24571, 5), (2, 24576, 4096), (2, 28672, 5)]),
    ("large_segments", 64 * GIB, 256, 4 * 2**20, 64 * GIB * 255 - 1, 2, [(254, 64 * GIB * 255 - 1, 1), (255, 64 * GIB * 255, 1)]),
    ("large_last_byte", 64 * GIB, 256, 4 * 2**20, 16 * TIB - 1, 1, [(255, 16 * TIB - 1, 1)]),
    ("largest_grid_last_byte", 2**63 - 4096, 1, 2**30, 2**63 - 4097, 1, [(0, 2**63 - 4097, 1)]),
    ("largest_grid_behind", 2**63 - 4096, 1, 2**30, 2**63 - 4096, 1, None),
    ("beyond_2_53", 2**55, 200, 4 * 2**20, 2**55 * 3 + 2**53 + 1, 3, [(3, 2**55 * 3 + 2**53 + 1, 3)]),
    ("border_beyond_2_53", 2**55, 200, 4 * 2**20, 2**55 * 3 - 1, 3, [(2, 2**55 * 3 - 1, 1), (3, 2**55 * 3, 2)]),
    ("many_pieces", 4096, 256, 4096, 2048, 4096 * 255, ALL),
    ("many_pieces_on_a_node", 2**20, 2, 4096, 1, 2**21 - 1, ALL),
]


def walk(k, max_message, address, length):
    """Piece by piece, the next border being the next multiple of k."""
    out = []
    end = address + length
    while address < end:
        border = (address // k + 1) * k
        stop = min(end, border, address + max_message)
        out.append((address // k, address, stop - address))
        address = stop
    return out


def cases():
    out = []
    for name, k, nodes, max_message, address, length, pieces in ROWS:
        case = {"name": name, "segment_size": str(k), "nodes": nodes, "max_message": str(max_message), "address": str(address), "length": str(length)}
        if pieces is None:
            case["error"] = "OUT_OF_RANGE"
        else:
            walked = walk(k, max_message, address, length)
            assert pieces is ALL or pieces == walked, f"{name}: the table has {pieces}, the walk {walked}"
            case["pieces"] = [{"node": node, "address": str(at), "length": str(n), "offset": str(at - address)} for node, at, n in walked]
        out.append(case)
    return out
