# SPDX-License-Identifier: Apache-2.0
"""dictionaries.json: maps a dictionary's name, its number of parts and a key to the region that holds the key."""

ABOUT = "Which region of a dictionary on several nodes has a key: README.md tells the form."

ROWS = [
    ("one_part", "sessions", 1, b"ana", "dict/sessions"),
    ("first_of_two", "sessions", 2, b"ana", "dict/sessions"),
    ("second_of_two", "sessions", 2, b"bo", "dict-1/sessions"),
    ("second_of_three", "sessions", 3, b"ana", "dict-1/sessions"),
    ("third_of_three", "sessions", 3, b"bo", "dict-2/sessions"),
    ("shortest_key", "sessions", 3, b"a", "dict-2/sessions"),
    ("longest_key", "sessions", 100, b"k" * 1024, "dict-99/sessions"),
    ("key_of_zeros", "sessions", 256, bytes(4), "dict-33/sessions"),
    ("key_that_is_no_text", "sessions", 256, bytes([0xFF]) * 4, "dict-255/sessions"),
    ("name_with_slashes", "shop/dict-2/stock", 5, b"apples", "dict-2/shop/dict-2/stock"),
]


def cases():
    return [
        {"name": name, "dictionary": dictionary, "parts": parts, "key": key.hex(), "region": region}
        for name, dictionary, parts, key, region in ROWS
    ]
