# SPDX-License-Identifier: Apache-2.0
"""url.json: connection strings with their parsed values or errors. All clients must give identical error messages."""

ABOUT = "Connection strings: README.md tells the form."

ADDRESS = "address {} is not valid: write HOST:PORT, or [IPv6]:PORT"
CHARACTERS = "write spaces, # and characters outside ASCII as percent-encoded UTF-8, such as %20"
ESCAPE = "a % without two hexadecimal digits after it: write % itself as %25"
ENCODING = "its percent-encoded bytes are not text: write UTF-8 without control characters"
PASSWORD = "it has a user or a password: mcomp uses certificates, whose files are named in ca, cert and key. In the name of a file, write @ as %40"
GRID = "the part after / is not the name of a grid: write 1 to 64 of A-Z a-z 0-9 . _ -, without a dot in front"
BEFORE = "remove the text before mcomp://, such as a quote, a space or an invisible character"
PAIR = "option {} is not NAME=VALUE"
TIME = "{} is not a time from 1ms to 24h: write it as in 500ms, 10s or 2min"
KNOWN = 'unknown option "{}": write timeout, connect_timeout, client_name, ca, cert or key'
MEANT = 'unknown option "{}": did you mean {}?'

NODE = "mcomp://10.0.0.1:7100"

# name, text, parsed values other than the address 10.0.0.1:7100
VALID = [
    ("address", NODE, {}),
    ("slash", NODE + "/", {}),
    ("grid", NODE + "/production", {"grid": "production"}),
    ("slash_after_grid", NODE + "/production/", {"grid": "production"}),
    ("slash_before_options", NODE + "/production/?timeout=1s", {"grid": "production", "timeout_ms": 1000}),
    ("scheme_in_capitals", "MCOMP://10.0.0.1:7100", {}),
    ("double_quotes", f'"{NODE}/demo"', {"grid": "demo"}),
    ("single_quotes", f"'{NODE}?timeout=1s'", {"timeout_ms": 1000}),
    ("white_space_around", f" \t{NODE}/demo \r\n", {"grid": "demo"}),
    ("white_space_around_quotes", f' "{NODE}"\r', {}),
    ("no_options", NODE + "?", {}),
    ("ampersand_at_end", NODE + "?timeout=1s&", {"timeout_ms": 1000}),
    ("grid_encoded", NODE + "/pro%64uction", {"grid": "production"}),
    ("longest_grid", NODE + "/" + "a" * 64, {"grid": "a" * 64}),
    (
        "three_nodes",
        "mcomp://10.0.0.1:7100,10.0.0.2:7100,10.0.0.3:7100/g",
        {"addresses": ["10.0.0.1:7100", "10.0.0.2:7100", "10.0.0.3:7100"], "grid": "g"},
    ),
    ("commas_encoded", "mcomp://a:1%2Cb:1", {"addresses": ["a:1", "b:1"]}),
    ("host_name", "mcomp://Node-1.Example:7100/demo", {"addresses": ["node-1.example:7100"], "grid": "demo"}),
    ("ipv6", "mcomp://[2001:DB8:0::1]:7100,[::1]:7101", {"addresses": ["[2001:db8::1]:7100", "[::1]:7101"]}),
    ("ipv6_zone", "mcomp://[fe80::1%25eth0]:7100/g", {"addresses": ["[fe80::1%eth0]:7100"], "grid": "g"}),
    ("same_host_other_port", "mcomp://a:1,a:2", {"addresses": ["a:1", "a:2"]}),
    (
        "most_addresses",
        "mcomp://" + ",".join(f"a:{port}" for port in range(1, 257)),
        {"addresses": [f"a:{port}" for port in range(1, 257)]},
    ),
    ("times", NODE + "?timeout=500ms&connect_timeout=2s", {"timeout_ms": 500, "connect_timeout_ms": 2000}),
    ("minutes", NODE + "/?connect_timeout=090s&timeout=2min", {"timeout_ms": 120000, "connect_timeout_ms": 90000}),
    (
        "longest_time",
        NODE + "?timeout=24h&connect_timeout=86400000ms",
        {"timeout_ms": 86400000, "connect_timeout_ms": 86400000},
    ),
    (
        "certificates",
        NODE + "/demo?ca=/etc/mcomp/ca.crt&cert=ana.crt&key=ana.key",
        {"grid": "demo", "ca": "/etc/mcomp/ca.crt", "cert": "ana.crt", "key": "ana.key"},
    ),
    ("authority_only", NODE + "?ca=ca.crt", {"ca": "ca.crt"}),
    (
        "path_encoded",
        NODE + "?ca=/home/J%C3%B6rg%20%40%20work/a%26b%3Fc%23d%25.crt",
        {"ca": "/home/Jörg @ work/a&b?c#d%.crt"},
    ),
    ("plus_is_no_space", NODE + "?client_name=a+b=c/d?e", {"client_name": "a+b=c/d?e"}),
    ("longest_client_name", NODE + "?client_name=" + "%C3%A9" * 32, {"client_name": "é" * 32}),
]

# name, text, error
REFUSED = [
    ("other_scheme", "redis://10.0.0.1:7100", "write mcomp://HOST:PORT"),
    ("no_scheme", "10.0.0.1:7100", "write mcomp://HOST:PORT"),
    ("quote_not_closed", '"' + NODE, BEFORE),
    ("typographic_quotes", f"\u201c{NODE}\u201d", BEFORE),
    ("byte_order_mark", "\ufeff" + NODE, BEFORE),
    ("name_of_the_variable", "MCOMP_URL=" + NODE, BEFORE),
    ("no_break_space_at_end", NODE + "\u00a0", CHARACTERS),
    ("no_address", "mcomp://", ADDRESS.format(1)),
    ("no_address_but_grid", "mcomp:///demo", ADDRESS.format(1)),
    ("no_port", "mcomp://10.0.0.1/demo", ADDRESS.format(1)),
    ("port_0", "mcomp://a:0", ADDRESS.format(1)),
    ("ipv6_without_brackets", "mcomp://a:1,::1:7100", ADDRESS.format(2)),
    ("any_address", "mcomp://0.0.0.0:7100", ADDRESS.format(1)),
    ("any_ipv6_address", "mcomp://[::]:7100", ADDRESS.format(1)),
    ("comma_at_end", "mcomp://a:1,", ADDRESS.format(2)),
    ("address_twice", "mcomp://a:1,b:1,A:01", "address 3 is the same as address 1"),
    (
        "too_many_addresses",
        "mcomp://" + ",".join(f"a:{port}" for port in range(1, 258)),
        "it has more than 256 addresses",
    ),
    ("password", "mcomp://ana:secret@10.0.0.1:7100", PASSWORD),
    ("password_with_slash", "mcomp://ana:se/c?r#et@10.0.0.1:7100", PASSWORD),
    ("space", NODE + "/de mo", CHARACTERS),
    ("line_feed", NODE + "\n/demo", CHARACTERS),
    ("fragment", NODE + "#demo", CHARACTERS),
    ("letters_not_encoded", NODE + "?ca=/home/Jörg/ca.crt", CHARACTERS),
    ("percent_alone", NODE + "?ca=100%", ESCAPE),
    ("zone_not_encoded", "mcomp://[fe80::1%xt0]:7100", ESCAPE),
    ("no_utf8", NODE + "?ca=%E9.crt", ENCODING),
    ("surrogate", NODE + "?ca=%ED%A0%80", ENCODING),
    ("nul", NODE + "?ca=ca.crt%00", ENCODING),
    ("control_character", NODE + "?client_name=a%0Ab", ENCODING),
    ("control_character_above_ascii", NODE + "?client_name=a%C2%85b", ENCODING),
    ("grid_with_dot_in_front", NODE + "/.demo", GRID),
    ("grid_too_long", NODE + "/" + "a" * 65, GRID),
    ("two_slashes", NODE + "/demo/region", GRID),
    ("slashes_without_grid", NODE + "//", GRID),
    ("two_slashes_at_end", NODE + "/demo//", GRID),
    ("ampersand_alone", NODE + "?&", PAIR.format(1)),
    ("no_value", NODE + "?ca=", PAIR.format(1)),
    ("no_name", NODE + "?timeout=1s&=5", PAIR.format(2)),
    ("name_only", NODE + "?timeout=1s&tls", PAIR.format(2)),
    ("two_ampersands_at_end", NODE + "?timeout=1s&&", PAIR.format(2)),
    ("name_too_long", NODE + "?" + "a" * 33 + "=1", PAIR.format(1)),
    ("misspelt", NODE + "?timout=5s", MEANT.format("timout", "timeout")),
    ("other_case", NODE + "?connectTimeout=5s", MEANT.format("connectTimeout", "connect_timeout")),
    ("swapped_letters", NODE + "?cret=a", MEANT.format("cret", "cert")),
    ("swapped_letters_of_a_short_name", NODE + "?ac=a", MEANT.format("ac", "ca")),
    ("first_of_equally_near", NODE + "?cb=a", MEANT.format("cb", "ca")),
    ("far_from_all", NODE + "?password=secret", KNOWN.format("password")),
    ("twice", NODE + "?timeout=1s&timeout=1s", "timeout is given twice"),
    ("file_twice", NODE + "?ca=a&ca=b", "ca is given twice"),
    ("time_without_unit", NODE + "?timeout=5", TIME.format("timeout")),
    ("time_of_0", NODE + "?connect_timeout=0s", TIME.format("connect_timeout")),
    ("time_too_long", NODE + "?timeout=25h", TIME.format("timeout")),
    ("time_beyond_64_bits", NODE + "?timeout=18446744073709551617s", TIME.format("timeout")),
    ("time_with_fraction", NODE + "?timeout=1.5s", TIME.format("timeout")),
    ("time_negative", NODE + "?timeout=-1s", TIME.format("timeout")),
    ("client_name_too_long", NODE + "?client_name=" + "a" * 65, "client_name is longer than 64 bytes"),
    ("path_too_long", NODE + "?ca=" + "a" * 4096, "ca is longer than 4095 bytes"),
    ("cert_alone", NODE + "?ca=a&cert=b", "cert and key belong together: give both"),
    ("key_alone", NODE + "?key=b", "cert and key belong together: give both"),
    (
        "no_authority",
        NODE + "?cert=a&key=b",
        "cert and key need ca, the file with the certificate of the grid's authority",
    ),
]


def cases():
    valid = [
        {"name": name, "url": url, "ok": {"addresses": ["10.0.0.1:7100"], **fields}} for name, url, fields in VALID
    ]
    return valid + [{"name": name, "url": url, "error": error} for name, url, error in REFUSED]
