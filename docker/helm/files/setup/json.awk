# SPDX-License-Identifier: Apache-2.0
# Parses JSON, and prints a line "/PATH<tab>VALUE" for each scalar, with the escapes of `printf %b`. Exits with 1 on invalid input.
# The chart also runs with the image of 0.9, which has no jq.

function fail() {
    failed = 1
    exit 1
}

function accept(token) { return tokens[position + 1] == token && ++position }

function parse_string(    rest, text, escaped) {
    rest = tokens[++position]
    if (rest !~ /^"/) fail()
    rest = substr(rest, 2, length(rest) - 2)
    while (match(rest, /\\./)) {
        escaped = substr(rest, RSTART + 1, 1)
        text = text substr(rest, 1, RSTART - 1) (index("\"/", escaped) ? "" : "\\") escaped
        rest = substr(rest, RSTART + 2)
    }
    return text rest
}

function parse_value(path,    key) {
    if (accept("{")) {
        if (accept("}")) return
        do {
            key = parse_string()
            if (!accept(":")) fail()
            parse_value(path "/" key)
        } while (accept(","))
        if (!accept("}")) fail()
    } else if (accept("[")) {
        if (accept("]")) return
        do parse_value(path "/" (key++)); while (accept(","))
        if (!accept("]")) fail()
    } else if (!accept("null")) {
        print path "\t" (tokens[position + 1] ~ /^[-0-9tf]/ ? tokens[++position] : parse_string())
    }
}

{
    for (line = $0; match(line, /[^ \t\r]/); line = substr(line, RLENGTH + 1)) {
        line = substr(line, RSTART)
        if (!match(line, /^([][{}:,]|"[^"\\]*(\\.[^"\\]*)*"|true|false|null|-?[0-9][-+.eE0-9]*)/)) fail()
        tokens[++count] = substr(line, 1, RLENGTH)
    }
}

END {
    if (failed || tokens[1] != "{") fail()
    parse_value("")
    if (position != count) fail()
}
