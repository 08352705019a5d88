# SPDX-License-Identifier: Apache-2.0
# Parses mcomp.cfg. Prints a line "SECTION/TITLE/KEY<tab>VALUE" for each setting, and one without KEY for each section.
# Unlike `mcomp config check`, it accepts the settings of later releases, which a rollback meets. Exits with 1 on invalid syntax.

function unquote(token) { return token ~ /^["']/ ? substr(token, 2, length(token) - 2) : token }

{ text = text $0 "\n" }

END {
    gsub(/^\357\273\277/, "", text)
    for (; text != ""; text = substr(text, RLENGTH + 1)) {
        if (match(text, /^([ \t\r\n]+|\302\240|(#|\/\/)[^\r\n]*|\/\*([^*]|\*+[^*\/])*\*+\/)/)) continue
        if (!match(text, /^([{}=]|"([^"\\\n]|\\.)*"|'([^'\\\n]|\\.)*'|[][A-Za-z0-9_.:\/%~@-]+)/)) exit 1
        if (substr(text, RLENGTH, 2) == "/*" && --RLENGTH == 0) exit 1
        tokens[++count] = substr(text, 1, RLENGTH)
    }
    for (i = 1; i <= count; i++) {
        if (tokens[i] == "}") {
            section = ""
        } else if (tokens[i + 1] == "=") {
            print section tokens[i] "\t" unquote(tokens[i + 2])
            i += 2
        } else {
            section = tokens[i++] "/"
            if (tokens[i] != "{") section = section unquote(tokens[i++]) "/"
            if (tokens[i] != "{") exit 1
            print section "\t"
        }
    }
    if (section != "") exit 1
}
