# SPDX-License-Identifier: Apache-2.0
"""config.json and config/: files as people write them, good and bad, and what must be read from them."""
ABOUT = "Configuration files: README.md tells the form."
SERVER = "server"

HEAD = 'grid = "g"\nsegment_size = "8KiB"\nnodes = 1\n'  # lines 1 to 3
NODE = 'node 0 { address = "192.0.2.1:7100" }\n'         # line 4
SOUND = HEAD + NODE                                      # and line 5 follows

PRODUCTION = '''grid         = "production"
segment_size = "64GiB"
nodes        = 3

node 0 { address = "10.0.0.1:7100"        snapshot_address = "10.0.0.1:7200" }
node 1 { address = "10.0.0.2:7100"        snapshot_address = "10.0.0.2:7200" }
node 2 { address = "[2001:db8::3]:7100"   snapshot_address = "[2001:db8::3]:7200" }

server   { workers = 4  idle_timeout = "10min" }
snapshot { interval = "5min"  directory = "/var/lib/mcomp/snapshots"  keep = 12 }
'''

TWO_COPIES = '''grid         = "production"
segment_size = "16GiB"
nodes        = 3
copies       = 2

node 0 { address = "10.0.0.1:7100"  snapshot_address = "10.0.0.1:7200"  second_address = "10.0.0.2:7110"  second_snapshot_address = "10.0.0.2:7210" }
node 1 { address = "10.0.0.2:7100"  second_address = "10.0.0.3:7110" }
node 2 { second_snapshot_address = "[2001:db8::1]:7210"  snapshot_address = "10.0.0.3:7200"  second_address = "[2001:DB8::1]:7110"  address = "10.0.0.3:7100" }
'''

EVERY_KEY = '''# every key that there is
server {
    io_threads = 2
    workers = 0x10
    max_connections = 1048576
    max_message = 1MiB
    inline_max = 0
    idle_timeout = 1.5h
    stall_timeout = 250ms
    max_buffers = "1 GiB"
    metrics_port = 9710
}
snapshot {
    interval = "90s"
    directory = 'snapshots of "g"'
    keep = 1000000
    keep_hourly = 24
    keep_daily = 30
    copies = 3
    preserve_limit = 256KiB
    rate_limit = "200 MB"
    compression = zstd
    takeover = 100ms
}
oplog { file = "op\\\\log\\"" reads = yes }
node 1 { snapshot_address = "b.example:7200" address = "b.example:7100" }
node 0 { address = "a.example:7100" }
nodes = 2
segment_size = 2MiB
grid = every.key_1-2
'''

SYNTAX = '''// a comment
/* another
   # one, nodes = 7 */ grid /* between */ = /**/ 'single'
segment_size
    =
    "8192"   # bytes
nodes = 2 node
0 { address = "a:1"
} node 1{address="b:1"}server{}oplog{}// the end'''

HOSTS = '''grid = hosts
segment_size = 4KiB
nodes = 7
node 0 { address = "Node-1.Example.ORG:7100" }
node 1 { address = node1.:7100 }
node 2 { address = "[2001:DB8:0:0:0:0:0:1]:7100" }
node 3 { address = [::1]:65535 }
node 4 { address = 127.0.0.1:1 }
node 5 { address = "my_service:00080" }
node 6 { address = "[fe80::1%eth0]:7100" }
'''


def ok(grid, segment_size, nodes, addresses, max_message=None, **more):
    wanted = {"grid": grid, "segment_size": str(segment_size), "nodes": nodes, "addresses": [{"host": host, "port": port} for host, port in addresses]}
    wanted["max_message"] = str(max_message or min(4 * 2**20, segment_size))
    for key, name in (("snapshots", "snapshot_addresses"), ("seconds", "second_addresses"), ("second_snapshots", "second_snapshot_addresses")):
        if key in more:
            wanted[name] = [address and {"host": address[0], "port": address[1]} for address in more[key]]
    wanted.update({key: more[key] for key in ("ca", "added_nodes") if key in more})
    return {"ok": wanted}


def error(line, *contains):
    return {"error": {"line": line, "contains": list(contains)}}


def syntax(line, *details):
    """An error that only `mcomp config check` must explain, with these words."""
    return {"error": {"line": line, "contains": [], "details": list(details)}}


ONE = [("192.0.2.1", 7100)]
USUAL = ok("g", 8192, 1, ONE)
SECURE = ok("g", 8192, 1, ONE, ca="tls/ca.crt")


def servers(line, *contains, client=USUAL):
    """Wrong for servers only; what clients read."""
    return {**error(line, *contains), "for": SERVER, "client": client["ok"]}


def good_rows():
    yield "smallest", SOUND, ok("g", 8192, 1, ONE, snapshots=[None])
    yield "defaults", SOUND + 'defaults = "0.8"\ntrusted_network = true\nsnapshot { pace_writers = false }\n', ok("g", 8192, 1, ONE)
    yield "production", PRODUCTION, ok("production", 64 * 2**30, 3, [("10.0.0.1", 7100), ("10.0.0.2", 7100), ("2001:db8::3", 7100)],
                                       snapshots=[("10.0.0.1", 7200), ("10.0.0.2", 7200), ("2001:db8::3", 7200)])
    yield "two_copies", TWO_COPIES, ok("production", 16 * 2**30, 3, [("10.0.0.1", 7100), ("10.0.0.2", 7100), ("10.0.0.3", 7100)],
                                       snapshots=[("10.0.0.1", 7200), None, ("10.0.0.3", 7200)],
                                       seconds=[("10.0.0.2", 7110), ("10.0.0.3", 7110), ("2001:db8::1", 7110)],
                                       second_snapshots=[("10.0.0.2", 7210), None, ("2001:db8::1", 7210)])
    yield "every_key", EVERY_KEY, ok("every.key_1-2", 2 * 2**20, 2, [("a.example", 7100), ("b.example", 7100)], 2**20,
                                     snapshots=[None, ("b.example", 7200)])
    yield "syntax", SYNTAX, ok("single", 8192, 2, [("a", 1), ("b", 1)])
    yield "hosts", HOSTS, ok("hosts", 4096, 7, [("node-1.example.org", 7100), ("node1", 7100), ("2001:db8::1", 7100), ("::1", 65535), ("127.0.0.1", 1),
                                                ("my_service", 80), ("fe80::1%eth0", 7100)])
    yield "one_line", 'grid = g segment_size = 4096 nodes = 1 node 0 { address = a:1 }', ok("g", 4096, 1, [("a", 1)])
    yield "umlauts_in_comment", HEAD + "# gr\u00fcn \u2713\n" + NODE, ok("g", 8192, 1, ONE)
    sizes = [("bytes", "8192B", 8192), ("hexadecimal", "0x2000", 8192), ("kib", "8kib", 8192), ("short", "8k", 8192), ("space", '"8 KiB"', 8192),
             ("fraction", "1.5MiB", 3 * 2**19), ("thousands", "4.096kB", 4096), ("tib", "2TiB", 2 * 2**40), ("mb", "1024MB", 1024 * 10**6),
             ("largest", "9223372036854771712", 2**63 - 4096)]
    for name, size, k in sizes:
        yield f"size_{name}", f"grid = g\nsegment_size = {size}\nnodes = 1\n" + NODE, ok("g", k, 1, ONE)
    yield "nodes_hexadecimal", "grid = g\nsegment_size = 8KiB\nnodes = 0x1\n" + NODE, ok("g", 8192, 1, ONE)
    yield "max_message_over_segment", SOUND + "server { max_message = 1MiB }\n", ok("g", 8192, 1, ONE, 8192)
    yield "max_message_least", SOUND + "server { max_message = 4KiB }\n", ok("g", 8192, 1, ONE, 4096)
    yield "nodes_256", "grid = g\nsegment_size = 4KiB\nnodes = 256\n" + "".join(f"node {i} {{ address = h{i}:{i + 1} }}\n" for i in range(256)), \
        ok("g", 4096, 256, [(f"h{i}", i + 1) for i in range(256)])


def encoding_rows():
    """As people and their editors save it."""
    sound = SOUND.encode()
    yield "byte_order_mark", b"\xef\xbb\xbf" + sound, USUAL
    yield "line_ends_windows", sound.replace(b"\n", b"\r\n"), USUAL
    yield "line_ends_old_mac", b"# comment\r" + sound.replace(b"\n", b"\r"), USUAL
    yield "line_ends_of_two_kinds", b"# comment\r\n" + sound.replace(b"\n", b"\r\n", 2) + b"\r\r\n# one \r comment\n", USUAL
    yield "no_last_line_end", sound.rstrip(), USUAL
    yield "comment_in_latin_1", sound + b"# caf\xe9\n// caf\xe9\n/* caf\xe9 */", USUAL
    every = bytes(byte for byte in range(256) if byte != 10)
    yield "comment_of_all_bytes", b"#" + every + b"\n//" + every + b"\n/*" + every + b"*/" + sound, USUAL
    yield "comment_with_line_separators", "# \u2028grid = x \u2029 \u0085 \v \f nodes = 7\n".encode() + sound, USUAL
    yield "tab_in_quotes", b'grid\t=\tg\nsegment_size = "8\tKiB"\nnodes = 1\n' + NODE.encode(), USUAL
    yield "no_break_space", "grid\u00a0=\u00a0g\n\u00a0segment_size = 8KiB\nnodes = 1\n".encode() + NODE.encode(), USUAL
    yield "any_text_in_quotes", SOUND + 'snapshot { directory = "gr\u00fcn \u2028\ufeff\U0001f600\ufffd" }\n', USUAL


def layout_rows():
    yield "word_with_slashes", SOUND + "oplog { file = /var//log#comment\n}\n", USUAL
    yield "comments_next_to_words", "grid = g/**/segment_size = 8KiB#\nnodes = 1/*/ { */" + NODE, USUAL
    yield "values_on_later_lines", "nodes =\n1\nsegment_size = # k\n8KiB\ngrid =\n\ng server { }\n" + NODE, USUAL
    yield "values_like_sections", "nodes = 1 segment_size = 8KiB\n" + NODE + "grid =\nnode\nserver { }\n", ok("node", 8192, 1, ONE)
    yield "title_in_quotes", HEAD + 'node "0" { address = "192.0.2.1:7100" }\n', USUAL
    yield "state", SOUND + "state = /srv/mcomp\n", USUAL
    for name, text in (("plus_sign", '"+1"'), ("leading_zeros", "0" * 5000 + "1"), ("hexadecimal_capitals", "0X0001")):
        yield f"nodes_{name}", f"grid = g\nsegment_size = 8KiB\nnodes = {text}\n" + NODE, USUAL
    for name, text in (("hexadecimal_unit", "0x8KiB"), ("long_fraction", "8192." + "0" * 5000), ("exact_fraction", "0.0078125MiB"),
                       ("leading_zeros", "0" * 5000 + "8KiB")):
        yield f"size_{name}", f"grid = g\nsegment_size = {text}\nnodes = 1\n" + NODE, USUAL


def host_rows():
    label = "a" * 63
    longest = ".".join((label, label, label, "a" * 61))
    for name, text, host in (("longest", longest + ".", longest), ("ipv4_with_dot", "192.0.2.1.", "192.0.2.1"), ("underscores", "_a_.b_", "_a_.b_"),
                             ("digits_in_front", "1.2.3.4a", "1.2.3.4a"), ("ipv6_mapped", "[::FFFF:192.0.2.1]", "::ffff:192.0.2.1"),
                             ("ipv6_mapped_hexadecimal", "[::ffff:c000:201]", "::ffff:192.0.2.1"), ("ipv6_compatible", "[::c000:201]", "::192.0.2.1"),
                             ("ipv6_short_zero", "[2001:db8:0:1:1:1:1:1]", "2001:db8:0:1:1:1:1:1"), ("ipv6_two_runs", "[1:0:0:2:0:0:0:3]", "1:0:0:2::3"),
                             ("ipv6_zone", "[fe80::1%br-lan.100]", "fe80::1%br-lan.100"),
                             ("ipv6_zone_longest", f"[fe80::1%{label[1:]}]", f"fe80::1%{label[1:]}")):
        yield f"host_{name}", HEAD + f'node 0 {{ address = "{text}:0000080" }}\n', ok("g", 8192, 1, [(host, 80)])


def other_rows():
    """What clients ignore, and servers do not."""
    yield "unknown_key", SOUND + "colour = red\n", servers(5, "colour")
    yield "unknown_key_twice", SOUND + "colour = red\ncolour = blue\n", servers(5, "colour")
    yield "unknown_key_in_server", SOUND + "server {\n    io_thread = 1 max_message = 4KiB\n}\n", servers(6, "io_thread", client=ok("g", 8192, 1, ONE, 4096))
    yield "unknown_key_in_node", HEAD + "node 0 { address = 192.0.2.1:7100 adress = b:1 }\n", servers(4, "adress")
    yield "unknown_section", SOUND + "sever { workers = 1 nodes = 7 }\n", servers(5, "sever")
    yield "unknown_section_with_title", SOUND + 'user "ana b" { read = all }\nuser bo { read = all read = "" }\n', servers(5, "user")
    yield "key_of_another_section", SOUND + "snapshot { workers = 1 }\n", servers(5, "workers")
    yield "key_outside_of_its_section", SOUND + "keep = 3\n", servers(5, "keep")
    yield "client_key_in_another_section", SOUND + "snapshot { max_message = 4KiB nodes = 7 }\n", servers(5, "max_message")
    yield "section_as_key", SOUND + "server = 4\n", servers(5, "server")
    yield "key_as_section", SOUND + "segment_size { }\n", servers(5, "segment_size")
    yield "server_with_title", SOUND + "server one { max_message = 4KiB }\n", servers(5, "server", client=ok("g", 8192, 1, ONE, 4096))
    yield "section_twice", SOUND + "server { workers = 1 }\nserver { max_message = 4KiB }\n", servers(6, "server", "twice", client=ok("g", 8192, 1, ONE, 4096))
    yield "server_key_twice", SOUND + "server { workers = 1\nworkers = 1 }\n", servers(6, "workers", "twice")
    yield "max_buffers_too_small", "grid = g segment_size = 1MiB nodes = 1\n" + NODE + "server { max_buffers = 1MiB }\n", \
        servers(3, "max_buffers", client=ok("g", 2**20, 1, ONE))
    for name, text, word in (("workers_0", "server { workers = 0 }", "workers"), ("io_threads_many", "server { io_threads = 65 }", "io_threads"),
                             ("max_connections_0", "server { max_connections = 0 }", "max_connections"),
                             ("inline_max_word", "server { inline_max = x }", "inline_max"),
                             ("idle_timeout_without_unit", "server { idle_timeout = 10 }", "idle_timeout"),
                             ("stall_timeout_0", "server { stall_timeout = 0 }", "stall_timeout"),
                             ("metrics_port_high", "server { metrics_port = 65536 }", "metrics_port"),
                             ("interval_short", "snapshot { interval = 1ns }", "interval"), ("keep_0", "snapshot { keep = 0 }", "keep"),
                             ("directory_empty", "snapshot { directory = '' }", "directory"), ("directory_home", "snapshot { directory = ~/x }", "~/x"),
                             ("directory_variable", 'snapshot { directory = "$HOME/x" }', "$HOME/x"),
                             ("preserve_limit_small", "snapshot { preserve_limit = 1 }", "preserve_limit"),
                             ("rate_limit_small", "snapshot { rate_limit = 1 }", "rate_limit"),
                             ("compression_unknown", "snapshot { compression = lz4 }", "compression"), ("takeover_0", "snapshot { takeover = 0 }", "takeover"),
                             ("reads_maybe", "oplog { reads = maybe }", "reads"), ("oplog_file_home", "oplog { file = ~ }", "file"),
                             ("state_empty", 'state = ""', "state")):
        yield name, SOUND + text + "\n", servers(5, word)


USERS = '''security { }
user "ana"    { read = "all"  write = "0..4KiB" }
user backup   { read = all  snapshots = true }
user "b.c-d_e"{ write = "0x1000..0x1010, 0 .. 16,16..32 ,4KiB..8192" read = none serial = "0A:1b:c3" }
user nobody   { }
user watcher  { monitor = yes }
'''


def security_rows():
    """Clients read whether there is a section security, and in it ca."""
    yield "security", SOUND + "security { }\n", SECURE
    yield "security_first", "security{}" + SOUND, SECURE
    yield "security_paths", SOUND + 'security { key = "/k/%n.key" ca = "keys/ca of g.pem" cert = c%n.crt }\n', \
        ok("g", 8192, 1, ONE, ca="keys/ca of g.pem")
    yield "security_absolute_path", SOUND + "security { ca = /srv/keys/ca.crt }\n", ok("g", 8192, 1, ONE, ca="/srv/keys/ca.crt")
    yield "security_path_of_4095", SOUND + f"security {{ ca = /{'a' * 4094} }}\n", ok("g", 8192, 1, ONE, ca="/" + "a" * 4094)
    yield "users", SOUND + USERS, SECURE
    for name, text in (("empty", "''"), ("home", "~/ca.crt"), ("variable", '"$HOME/ca.crt"'), ("of_4096", "/" + "a" * 4095)):
        yield f"security_ca_{name}", SOUND + f"security {{\nca = {text} }}\n", error(6, "ca")
    yield "security_ca_twice", SOUND + "security { ca = a\nca = a }\n", error(6, "ca", "twice")
    yield "security_in_capitals", SOUND + "Security { }\n", error(5, "Security")
    yield "security_ca_in_capitals", SOUND + "security { CA = a }\n", error(5, "CA")
    yield "security_twice", SOUND + "security { }\nsecurity { ca = a }\n", servers(6, "security", "twice", client=ok("g", 8192, 1, ONE, ca="a"))
    yield "security_with_title", SOUND + "security tls { }\n", servers(5, "security", client=SECURE)
    yield "security_unknown_key", SOUND + "security { crt = a }\n", servers(5, "crt", client=SECURE)
    yield "security_cert_empty", SOUND + "security { cert = '' }\n", servers(5, "cert", client=SECURE)
    yield "users_without_security", SOUND + "user ana { read = all }\n", servers(5, "ana", "security")
    for name, text, word in (("without_name", "user { }", "name"), ("name_empty", 'user "" { }', "name"), ("name_with_space", 'user "a b" { }', "a b"),
                             ("name_with_dot_in_front", "user .a { }", ".a"), ("name_of_65", f"user {'a' * 65} {{ }}", "name"),
                             ("unknown_key", "user ana { reads = all }", "reads"), ("range_without_end", "user ana { read = 0.. }", "read"),
                             ("range_of_one", "user ana { read = 4096 }", "4096"), ("range_empty", "user ana { write = 4096..4096 }", "write"),
                             ("range_backwards", "user ana { write = 4096..0 }", "write"), ("range_outside", "user ana { write = 0..8193 }", "8193"),
                             ("range_negative", "user ana { write = -1..8 }", "write"), ("range_and_all", 'user ana { read = "all, 0..8" }', "read"),
                             ("range_behind_comma", 'user ana { read = "0..8," }', "read"), ("range_of_three", "user ana { read = 0..8..16 }", "read"),
                             ("range_missing", 'user ana { read = "" }', "read"), ("right_in_capitals", "user ana { read = ALL }", "ALL"),
                             ("snapshots_maybe", "user ana { snapshots = maybe }", "snapshots"), ("serial_word", "user ana { serial = first }", "serial"),
                             ("serial_empty", 'user ana { serial = "" }', "serial"), ("serial_zero", "user ana { serial = 00:00 }", "serial"),
                             ("serial_of_colons", "user ana { serial = 0a::1b }", "serial"), ("serial_long", f"user ana {{ serial = {'f' * 65} }}", "serial"),
                             ("twice", "user bo { } user ana { } user ana { }", "ana"), ("right_twice", "user ana { read = all read = all }", "read"),
                             ("as_key", "user = ana", "user")):
        yield f"user_{name}", SOUND + "security { }\n" + text + "\n", servers(6, word, client=SECURE)


def missing_rows():
    yield "empty", "", error(1, "empty")
    yield "only_comments", "# nothing\n/* here */\n", error(1, "empty")
    yield "no_grid", "segment_size = 8KiB\nnodes = 1\n" + NODE, error(3, "grid")
    yield "no_segment_size", "grid = g\nnodes = 1\n" + NODE, error(3, "segment_size")
    yield "no_nodes", "grid = g\nsegment_size = 8KiB\n" + NODE + "\n\n", error(5, "nodes")
    yield "no_address", HEAD + "node 0 {\n    snapshot_address = a:2\n}\n", error(4, "node 0", "address")
    yield "too_few_nodes", "grid = g\nsegment_size = 8KiB\nnodes = 3\n" + NODE + "node 2 { address = b:1 }\n", error(3, "node 1")
    yield "too_many_nodes", SOUND + "node 1 { address = b:1 }\n", error(5, "node 1")
    yield "no_such_node_number", SOUND + "node 256 { address = b:1 }\n", error(5, "256")
    yield "node_without_number", SOUND + "node { address = b:1 }\n", error(5, "number")
    yield "node_with_a_name", SOUND + "node first { address = b:1 }\n", error(5, "first")


def twice_rows():
    yield "grid_twice", SOUND + "grid = g\n", error(5, "grid", "twice")
    yield "node_twice", SOUND + "\nnode 0 { address = b:1 }\n", error(6, "node 0", "twice")
    yield "address_twice", HEAD + "node 0 { address = a:1\naddress = a:2 }\n", error(5, "address", "twice")
    yield "max_message_twice", SOUND + "server { max_message = 4KiB\nmax_message = 4KiB }\n", error(6, "max_message", "twice")
    two = "grid = g\nsegment_size = 8KiB\nnodes = 2\n"
    yield "same_address", two + "node 0 { address = a:1 }\nnode 1 { address = a:1 }\n", error(5, "a:1")
    yield "same_name", two + "node 0 { address = Host.Example.:1 }\nnode 1 { address = host.example:1 }\n", error(5, "host.example:1")
    yield "same_ipv6", two + "node 0 { address = [::1]:7 }\nnode 1 { address = [0:0:0::0:1]:7 }\n", error(5, "[::1]:7")
    yield "snapshot_address_is_an_address", two + "node 0 { address = a:1 }\nnode 1 { address = b:1\nsnapshot_address = a:1 }\n", error(6, "a:1")


def value_rows():
    two = HEAD + "node 0 { address = a:1\nsnapshot_address = "
    yield "snapshot_address_is_the_address", two + "a:1 }\n", error(5, "a:1")
    yield "snapshot_address_wrong", two + "a }\n", error(5, "snapshot_address")
    yield "snapshot_address_empty", two + "'' }\n", error(5, "snapshot_address")

    def size(text):
        return f"grid = g\nnodes = 1\nsegment_size = {text}\n" + NODE

    for name, text in (("not_whole_pages", "5000"), ("zero", "0"), ("small", "1"), ("negative", "-4096"), ("word", "lots"), ("unit_unknown", "4QiB"),
                       ("not_whole_bytes", "0.3KiB"), ("over_64_bits", "99999999999999999999"), ("over_63_bits", "9223372036854775808"),
                       ("space_behind", '"8192 "'), ("space_in_front", '" 8KiB"'),
                       ("hexadecimal_b", "0x1000B"), ("hexadecimal_fraction", "0x1.8KiB"), ("plus_sign", '"+8KiB"'), ("no_fraction", "8.KiB"),
                       ("kelvin", '"8\u212aiB"'),
                       ("digits_of_another_script", '"\uff18KiB"'), ("thousands_of_digits", "9" * 5000), ("empty", '""')):
        yield f"segment_size_{name}", size(text), error(3, "segment_size")
    yield "segment_size_product", "grid = g\nsegment_size = 9223372036854771712\nnodes = 2\n" + NODE + "node 1 { address = b:1 }\n", error(2, "2^63-1")
    for name, text in (("0", "0"), ("257", "257"), ("negative", "-1"), ("fraction", "1.5"), ("word", "three"), ("over_64_bits", "99999999999999999999"),
                       ("unit", "1B"), ("space", '"1 "'), ("plus_hexadecimal", '"+0x1"'), ("thousands_of_digits", "9" * 5000), ("empty", '""')):
        yield f"nodes_{name}", f"grid = g\nsegment_size = 8KiB\nnodes = {text}\n", error(3, "nodes")
    rest = "\nsegment_size = 8KiB\nnodes = 1\n" + NODE
    for name, text in (("empty", '""'), ("65_characters", "1234567890" * 6 + "12345"), ("slash", "a/b"), ("space", '"a b"'), ("dot_in_front", '".a"'),
                       ("umlaut", '"gr\u00fcn"')):
        yield f"grid_{name}", f"grid = {text}{rest}", error(1, "grid")
    for name, text in (("no_port", "127.0.0.1"), ("port_0", "a:0"), ("port_65536", "a:65536"), ("port_word", "a:http"), ("no_host", ":7100"),
                       ("ipv6_without_brackets", "::1:7100"), ("ipv6_bracket_open", "[::1:7100"), ("ipv6_wrong", "[::g]:7100"), ("ipv4_wrong", "256.0.0.1:1"),
                       ("ipv4_short", "1.2.3:1"), ("any_ipv4", "0.0.0.0:7100"), ("any_ipv6", "[::]:7100"), ("space", '"a b:1"'), ("empty", '""'),
                       ("empty_label", "a..b:1"),
                       ("two_dots", "a..:1"), ("hyphen_in_front", "-a:1"), ("hyphen_behind", "a-.b:1"), ("label_of_64", "a" * 64 + ":1"),
                       ("name_of_254", "a." * 126 + "aa:1"), ("ipv4_leading_zero", "192.0.2.01:1"), ("ipv4_in_brackets", "[192.0.2.1]:1"),
                       ("name_in_brackets", "[a]:1"),
                       ("any_ipv6_zone", "[::%1]:1"), ("any_ipv4_with_dot", "0.0.0.0.:1"), ("zone_empty", "[fe80::1%]:1"),
                       ("zone_of_63", f"[fe80::1%{'a' * 63}]:1"),
                       ("zone_with_space", '"[fe80::1%a b]:1"'), ("zone_umlaut", '"[fe80::1%\u00fc]:1"'),
                       ("port_sign", '"a:+1"'), ("port_empty", "a:"), ("port_space", '"a:1 "'), ("kelvin", '"\u212a:1"'), ("umlaut", '"m\u00fcller:1"')):
        yield f"address_{name}", HEAD + f"node 0 {{\n    address = {text}\n}}\n", error(5, "address")
    for name, text in (("small", "4095"), ("large", "1025MiB"), ("word", "much"), ("empty", '""')):
        yield f"max_message_{name}", SOUND + f"server {{ max_message = {text} }}\n", error(5, "max_message")


def syntax_rows():
    yield "key_in_capitals", 'Grid = g\nsegment_size = 8KiB\nnodes = 1\n' + NODE, error(1, "Grid")
    yield "section_in_capitals", SOUND + "Node 1 { }\n", error(5, "Node")
    yield "address_in_capitals", HEAD + "node 0 {\nAddress = a:1\naddress = a:1\n}\n", error(5, "Address")
    yield "section_not_closed", SOUND + "server {\nworkers = 1\n", syntax(5, "closed")
    yield "section_closed_twice", SOUND + "}\n", syntax(5, "}")
    yield "section_in_section", SOUND + "server {\noplog {\n}\n}\n", syntax(6, "section")
    yield "unknown_section_in_section", SOUND + "security {\nuser {\n}\n}\n", syntax(6, "section")
    yield "no_value", SOUND + "server {\n    workers\n}\n", syntax(6, "workers")
    yield "no_value_at_all", SOUND + "server {\n    workers =\n}\n", syntax(6, "workers", "value")
    yield "no_value_before_the_next_key", "grid =\nsegment_size = 8KiB\nnodes = 1\n" + NODE, syntax(1, "grid", "value")
    for name, text in (("node", NODE), ("section", "server\n{ workers = 1 }\n" + NODE), ("user", 'user "ana" { read = all }\n' + NODE)):
        yield f"no_value_before_a_{name}", HEAD + "state = # none\n\n" + text, syntax(4, "state", "value")
    yield "no_equal_sign", "nodes = 1\ngrid g\n", syntax(2, "grid")
    yield "two_equal_signs", HEAD + "x = = y\n" + NODE, syntax(4, "=")
    yield "two_values", HEAD + 'x = "a" "b"\n' + NODE, syntax(4, "string")
    yield "key_in_quotes", HEAD + '"x" = a\n' + NODE, syntax(4, "string")
    yield "two_titles", SOUND + "server a b { }\n", syntax(5, "server")
    yield "ends_in_setting", SOUND + "server { workers =", syntax(5, "end")
    yield "ends_in_word", SOUND + "grid", syntax(5, "end")
    yield "string_not_closed", 'grid = "g\nsegment_size = 8KiB\nnodes = 1\n' + NODE, syntax(1, "closed")
    yield "string_not_closed_windows", 'grid = "g\r\nsegment_size = 8KiB\r\nnodes = 1\r\n' + NODE, syntax(1, "closed")
    yield "comment_not_closed", SOUND + "\n/* open\n", syntax(6, "comment")
    yield "unknown_escape", 'grid = "g\\n"\nsegment_size = 8KiB\nnodes = 1\n' + NODE, syntax(1, "escape")
    yield "escape_of_the_other_quote", SOUND + "oplog { file = 'a\\\"' }\n", syntax(5, "escape")
    yield "variable", 'grid = "${HOME}"\nsegment_size = 8KiB\nnodes = 1\n' + NODE, syntax(1, "${NAME}")
    yield "variable_for_servers", SOUND + 'oplog { file = "${HOME}" }\n', syntax(5, "${NAME}")
    yield "include", SOUND + 'include("other.cfg")\n', syntax(5, "(")
    yield "comma", SOUND + "server { workers = 1, }\n", syntax(5, ",")
    yield "typographic_quotes", "grid = \u201cg\u201d\nsegment_size = 8KiB\nnodes = 1\n" + NODE, syntax(1, "\u201c", "quotes")
    yield "invisible_character", "grid =\u200b g\nsegment_size = 8KiB\nnodes = 1\n" + NODE, syntax(1, "U+200B")
    yield "invisible_filler", "grid =\u3164 g\nsegment_size = 8KiB\nnodes = 1\n" + NODE, syntax(1, "3164")
    yield "no_break_space_in_size", SOUND.replace("8KiB", "8\u00a0KiB"), syntax(2, "8\\u00a0KiB")
    yield "invisible_character_in_grid", SOUND.replace('"g"', '"g\u200b"'), syntax(1, "g\\u200b")
    yield "invisible_character_in_number", SOUND.replace("nodes = 1", 'nodes = "1\ufe0f"'), syntax(3, "1\\ufe0f")
    yield "invisible_character_in_address", SOUND.replace(":7100", ":7100\U000e0001"), syntax(4, "7100\\U000e0001")
    yield "byte_order_mark_inside", SOUND + "\ufeffstate = /x\n", syntax(5, "U+FEFF")
    yield "form_feed", SOUND + "\fstate = /x\n", syntax(5, "text")
    yield "line_behind_comments", "#\n//\n/*\n\n*/ # x\n" + SOUND + "segment_size = 1\n", error(10, "segment_size", "twice")
    yield "line_in_old_mac_file", "# x\rgrid = g\rsegment_size = 1\rnodes = 1\r" + NODE.replace("\n", "\r"), error(3, "segment_size")
    yield "line_in_windows_file", "# x\r\ngrid = g\r\nsegment_size = 1\r\nnodes = 1\r\n" + NODE, error(3, "segment_size")
    for name, text in (("latin_1", b"gr\xfcn"), ("too_long_a_form", b"\xc0\xaf"), ("surrogate", b"\xed\xa0\x80"), ("beyond_unicode", b"\xf4\x90\x80\x80"),
                       ("cut", b"\xe2\x82"),
                       ("control", b"\x01"), ("delete", b"\x7f"), ("next_line", b"\xc2\x85"), ("nul", b"a\x00b")):
        yield f"string_with_{name}", SOUND.encode() + b'oplog { file = "' + text + b'" }\n', error(5, "text")
    yield "latin_1_without_quotes", SOUND.encode() + b"oplog { file = gr\xfcn }\n", error(5, "text")
    yield "nul", b"grid = g\x00\nsegment_size = 8KiB\nnodes = 1\n" + NODE.encode(), error(1, "text")
    yield "utf_16", b"\xff\xfe" + SOUND.encode("utf-16-le"), error(1, "UTF-8")
    yield "utf_16_big_endian", b"\xfe\xff" + SOUND.encode("utf-16-be"), error(1, "UTF-8")
    yield "utf_16_without_mark", SOUND.encode("utf-16-le"), error(1, "UTF-8")
    yield "utf_16_comment_first", ("# comment\r\n" + SOUND).encode("utf-16-le"), error(2, "UTF-8")
    yield "not_a_configuration", b"MCSNAP1\n\x00\x01\x02\x03", error(2, "text")


def growth_rows():
    one, two = 'added_node 1 { address = "b:1" }\n', 'added_node 2 { address = "c:1"  snapshot_address = "C:2" }\n'
    yield "added_nodes", SOUND + two + one, ok("g", 8192, 1, ONE, added_nodes=[["b:1", "", "", ""], ["c:1", "c:2", "", ""]])
    pair = "added_node 3 { second_snapshot_address = d:4  second_address = d:3  snapshot_address = d:2  address = d:1 }\n"
    yield "added_node_with_two_copies", TWO_COPIES + pair, ok("production", 16 * 2**30, 3, [(f"10.0.0.{i}", 7100) for i in (1, 2, 3)],
                                                              added_nodes=[["d:1", "d:2", "d:3", "d:4"]])
    yield "added_node_leaves_a_gap", SOUND + two, error(5, "added_node 2", "gap")
    yield "added_node_counted_in_nodes", SOUND.replace("nodes = 1", "nodes = 2") + one, error(5, "added_node 1", "first 2 nodes")
    yield "added_node_written_as_node", SOUND + one.replace("added_", ""), error(5, "added_node 1")
    yield "added_node_twice", SOUND + one + one, error(6, "twice")
    yield "added_node_without_address", SOUND + "added_node 1 { }\n", error(5, "address")
    yield "added_node_with_a_used_address", SOUND + one.replace("b:1", "192.0.2.1:7100"), error(5, "192.0.2.1:7100", "already")
    yield "added_node_in_capitals", SOUND + one.replace("added_node", "Added_Node"), error(5, "added_node")
    yield "added_node_over_63_bits", SOUND.replace("8KiB", "4EiB") + one, error(2, "segment_size", "2^63")


def cases():
    out, files = [], {}
    for rows in (good_rows(), encoding_rows(), layout_rows(), host_rows(), missing_rows(), twice_rows(), value_rows(), syntax_rows(), other_rows(),
                 security_rows(), growth_rows()):
        for name, text, wanted in rows:
            file = f"{name}.cfg"
            files[file] = text if isinstance(text, bytes) else text.encode()
            out.append({"name": name, "file": f"config/{file}", **wanted})
    return out, files
