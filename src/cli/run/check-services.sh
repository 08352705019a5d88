#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# usage: check-services.sh NEW INSTALLED [--convert]
#
# NEW and INSTALLED are the programs mcomp of two releases. Fails if the new release would refuse to start one of this
# machine's running or enabled services, or would refuse a connected client, or if a backup needs prepare-upgrade.sh. With
# --convert, mcomp.service must be able to replace the separate services. The package and the tarball run this before an upgrade
# changes anything.
set -ef
mcomp=$1 installed=$2 option=${3:-}
DEFAULTS=/etc/default/mcomp

refuse() { printf '%s\n' "$@" >&2; exit 1; }
has_systemd() { [ -d /run/systemd/system ]; } # false while an image is built
get_property() { ! has_systemd || systemctl show --value -p "$2" "$1"; }

list_units() {
    {
        ! has_systemd || systemctl list-units --plain --no-legend --state=active,activating,reloading mcomp.service 'mcompd*' 'mcomp-snapd*'
        [ ! -d /etc/systemd/system ] ||
            find /etc/systemd/system -path '*.wants/*' \( -name mcomp.service -o -name 'mcompd*' -o -name 'mcomp-snapd*' \) -printf '%f\n'
    } | awk '$1 ~ /^(mcomp|(mcompd|mcomp-snapd)((-second)?@[0-9]+)?)\.service$/ { print $1 }' | sort -u
}

# Exports the unit's variables. As in systemd, those of the file override those of the unit.
load_environment() {
    unset MCOMP_CONFIG MCOMP_HOST MCOMP_LISTEN MCOMP_NODE
    for assignment in $(get_property "$1" Environment); do
        case $assignment in [A-Za-z_]*=*) export "${assignment?}" ;; esac
    done
    set -a
    # shellcheck source=/dev/null
    [ ! -f $DEFAULTS ] || . $DEFAULTS
    set +a
}

# Sets `config` and `listen` from the unit's command line, which a local override may have changed.
parse_command() {
    config=${MCOMP_CONFIG:-/etc/mcomp/mcomp.cfg} listen='' previous=''
    [ "$1" != mcomp.service ] || listen=${MCOMP_LISTEN:-}
    command=$(get_property "$1" ExecStart | sed -n 's/["`]//g; s/.* argv\[\]=\([^;]*\);.*/\1/p')
    for word in $(eval "echo \"$command\"" | sed 's/\(--config\|--listen\)=/\1 /g'); do
        case $previous in
            -c | --config) config=$word ;;
            --listen) listen=$word ;;
        esac
        previous=$word
    done
    [ "$1" = mcomp.service ] || return 0
    case $listen in # `mcomp run` takes a host without a port
        '') ;;
        \[*) listen=$listen:7100 ;;
        *:*) listen=[$listen]:7100 ;;
        *) listen=$listen:7100 ;;
    esac
}

# Asks the installed doctor for clients without Hello.supports_growth. A grid that it cannot ask does not stop the upgrade.
check_clients() {
    case $("$installed" --version 2>/dev/null) in "mcomp 0."[4-8].*) ;; *) return 0 ;; esac
    clients=$("$installed" --config "$config" --json doctor 2>/dev/null | tr -d '\n' |
        sed -En 's/.*"check": *"old clients", *"text": *"[^:]*: (([^"\\]|\\.)*)".*/\1/p')
    [ -z "$clients" ] || refuse "Nothing was changed, because the new version would refuse these connected programs: $clients." \
        "Stop them, or give them a library of mcomp 0.4 or later. A client of your own must set supports_growth in its Hello." \
        "Then repeat the upgrade."
}

check_unit() (
    load_environment "$1"
    parse_command "$1"
    [ -e "$config" ] || [ "$(get_property "$1" ActiveState)" = active ] || return 0 # enabled, but never set up
    problems=$("$mcomp" config check ${listen:+--listen "$listen"} "$config" 2>&1 >/dev/null) || refuse "$problems" \
        "Nothing was changed, because $1 failed the check of the new version. Correct the cause, and repeat the upgrade." \
        "If you edit $config, repeat it at once: the old version cannot restart with settings that it does not know."
    check_clients
)

# list_local_changes UNIT...: prints the files that replace, override or depend on these units, or mask mcomp.service.
list_local_changes() {
    for unit; do
        template=$(echo "$unit" | sed 's/@[0-9]*/@/')
        find /etc/systemd/system /etc/systemd/system.control -type f \
            \( -name "$unit" -o -name "$template" -o -path "*/$unit.d/*.conf" -o -path "*/$template.d/*.conf" \)
        grep -rlE "^(Wants|Requires|Requisite|BindsTo)=(.* )?$unit" /etc/systemd/system
    done 2>/dev/null | sort -u
    [ "$(readlink /etc/systemd/system/mcomp.service)" != /dev/null ] || echo /etc/systemd/system/mcomp.service
}

# check_processes UNIT...: requires that mcomp.service runs all servers of these units, and no further process.
check_processes() (
    load_environment mcomp.service
    parse_command mcomp.service
    [ -e "$config" ] || return 0
    new=$("$mcomp" --config "$config" run --list 2>/dev/null | awk '{ print $1 }')
    node=${MCOMP_NODE:-$(echo "$new" | sed -n 's/^mcompd-\([0-9]*\)$/\1/p')}
    case $node in *[!0-9]*) node= ;; esac # the units without a number then fail to start
    old=$(printf '%s\n' "$@" | sed -n "s/\.service$//; /@/!s/$/@$node/; s/\(-second\)\{0,1\}@\([0-9][0-9]*\)$/-\2\1/p")
    added=$(echo "$new" | grep -vxF "$old" | xargs)
    lost=$(echo "$old" | grep ^mcompd | grep -vxF "$new" | xargs)
    [ -z "$added$lost" ] || refuse "Nothing was changed, because mcomp.service cannot replace $*." \
        ${added:+"It would also run $added: enable their services, or set MCOMP_HOST in $DEFAULTS to this machine's host in $config."} \
        ${lost:+"It would not run $lost: disable and stop their services, or correct their addresses in $config, or MCOMP_HOST."} \
        "Then repeat the upgrade."
)

units=$(list_units)
separate=$(echo "$units" | sed /^mcomp.service$/d)
# shellcheck disable=SC2086
if [ "$option" = --convert ] && [ -n "$separate" ]; then
    changes=$(set +e; list_local_changes $separate)
    [ -z "$changes" ] || refuse "Nothing was changed, because mcomp.service replaces the separate services, and would not work with these files:" \
        "$changes" "Copy the settings that you need with 'systemctl edit mcomp', and remove such overrides and units." \
        "Make other units depend on mcomp.service instead. Then repeat the upgrade."
    check_unit mcomp.service
    [ "$units" != "$separate" ] || check_processes $separate
else
    for unit in $units; do
        check_unit "$unit"
    done
fi
