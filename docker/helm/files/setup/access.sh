# SPDX-License-Identifier: Apache-2.0
# Keeps old values from undoing a revocation. Part of setup.sh.
#
# A grant is a line "USER SETTING PATTERN". The ConfigMap NAME-active has these records:
#
#     granted      all grants that the grid ever had
#     withdrawn    those of them that must not return
#     undo         the number that lets them return; it then changes, so that old values never have it
#
# shellcheck shell=bash disable=SC2154

# list_grants SETTINGS: omits the users of the chart's components, which come and go with their options.
list_grants() {
    awk -F '\t' -v components=" $COMPONENTS " '
        split($1, path, "/") != 3 || path[1] != "user" || index(components, " " path[2] " ") { next }
        { user = path[2]; key = path[3] }
        key == "" { serials[user] = "*" }
        key == "serial" { gsub(/^[0:]+|:/, "", $2); serials[user] = tolower($2) }
        key ~ /^(snapshots|monitor)$/ && $2 ~ /^(true|yes|on)$/ { print user, key, "true" }
        key == "quota" && user == "app" && $2 == "all" { print user, key, $2 }
        key ~ /^(names|read_names|read|write)$/ {
            for (i = split($2, items, ","); i > 0; i--) {
                gsub(/^ +| +$/, "", items[i])
                if (key !~ /names/ && items[i] == "all") items[i] = "*"
                if (items[i] == "" || (key !~ /names/ && items[i] == "none")) continue
                print user, key, items[i]
                if (key == "names") print user, "read_names", items[i]
            }
        }
        END { for (user in serials) print user, "serial", serials[user] }' "$1"
}

# select_grants allowed|denied SETTINGS GRANTS: prints the lines of the file GRANTS that the settings allow, or deny.
select_grants() {
    list_grants "$2" | awk -v wanted="$1" -v file="$3" '
        FILENAME != file { grants[$0]; next }
        {
            allowed = $0 in grants
            for (grant in grants)
                if (sub(/\*$/, "", grant) && index($0, grant) == 1) allowed = 1
            if (allowed == (wanted == "allowed")) print
        }' - "$3"
}

# list_revoked SETTINGS...: prints the serial numbers in the form that `mcomp cert show` uses.
list_revoked() { get_setting security/revoked "$@" | tr -d : | tr 'A-F, ' 'a-f\n\n' | sed 's/^0*//; /^$/d' | sort -u; }

# Records a configuration that did not pass this script, such as one of release 0.6.
adopt_installed_grants() {
    local user
    list_grants installed.settings >>granted
    select_grants denied installed.settings granted >>withdrawn
    for user in $DISABLED_USERS; do
        echo "$user serial *" >>granted
    done
}

# keep_user USER: replaces the user's section in mcomp.cfg with the latest one that has no withdrawn grant, if there is any.
keep_user() {
    local file regained
    sed -i "/^user \"$1\" {\$/,/^}\$/d" mcomp.cfg
    for file in current.settings active.settings; do
        grep "^user/$1/" $file >user.settings || break
        regained=$(select_grants allowed user.settings withdrawn)
        [ -z "$regained" ] || continue
        sed -E "1s/.*/user \"$1\" {/; s|^user/$1/(.+)\t(.*)|  \1 = \"\2\"|; \$a}" user.settings >>mcomp.cfg
        break
    done
    echo "The user $1 does not get its withdrawn rights back."
}

refuse_regained_grants() {
    local unrevoked
    unrevoked=$(list_revoked requested.settings | comm -13 - revoked | xargs)
    die "These values would give access back to keys that lost it:
$(sed -E 's/^(\S+) serial \*$/\1 with any of its keys/; s/^/    user /' regained)
If you forgot --reuse-values, add it. Otherwise restrict each user again, or set $(sed 's/ .*/.enabled=false/; s/^/users./' regained | uniq | paste -sd,).
To grant this access, set undo=$(<undo).${unrevoked:+ That also admits the revoked certificates $unrevoked.}"
}

# Edits mcomp.cfg so that it undoes no revocation, or exits. Writes the new records, and the file `revoked`.
keep_revocations() {
    local user
    select_grants allowed requested.settings withdrawn | sort -u >regained
    list_revoked {requested,current,active}.settings >revoked
    list_grants requested.settings >>granted
    if $is_rollback; then
        cut -d ' ' -f 1 regained | uniq | while read -r user; do keep_user "$user"; done
        # Grants that are merely newer than the revision may return, so that a failed upgrade can be repeated.
        awk -v users=" $DISABLED_USERS " 'index(users, " " $1 " ")' granted >>withdrawn
    else
        if [ "$UNDO" = "$(<undo)" ]; then
            list_revoked requested.settings >revoked
        elif [ -s regained ]; then
            refuse_regained_grants
        fi
        select_grants denied requested.settings granted >withdrawn
    fi
    [ ! -s revoked ] || sed -i -e '/^  revoked = /d' -e "/^security {\$/a\\  revoked = \"$(paste -sd, revoked)\"" mcomp.cfg
    sort -u -o granted granted
    sort -u -o withdrawn withdrawn
    ((UNDO < $(<undo))) || echo $((UNDO + 1)) >undo
}
