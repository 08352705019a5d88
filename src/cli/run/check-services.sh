#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# usage: check-services.sh MCOMP
#
# Fails if the release of the program MCOMP would refuse to start one of this machine's running or enabled services.
# The package and the tarball run this before an upgrade changes anything.
set -ef
mcomp=$1
DEFAULTS=/etc/default/mcomp

has_systemd() { [ -d /run/systemd/system ]; } # false while an image is built
get_property() { ! has_systemd || systemctl show --value -p "$2" "$1"; }

list_units() {
    {
        ! has_systemd || systemctl list-units --plain --no-legend --state=active,activating,reloading mcomp.service 'mcompd*' 'mcomp-snapd*'
        [ ! -d /etc/systemd/system ] ||
            find /etc/systemd/system -path '*.wants/*' \( -name mcomp.service -o -name 'mcompd*' -o -name 'mcomp-snapd*' \) -printf '%f\n'
    } | awk '$1 ~ /\.service$/ { print $1 }' | sort -u
}

# Exports the unit's variables. As in systemd, those of the file override those of the unit.
load_environment() {
    unset MCOMP_CONFIG MCOMP_LISTEN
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

check_unit() (
    load_environment "$1"
    parse_command "$1"
    [ -e "$config" ] || [ "$(get_property "$1" ActiveState)" = active ] || return 0 # enabled, but never set up
    problems=$("$mcomp" config check ${listen:+--listen "$listen"} "$config" 2>&1 >/dev/null) && return 0
    printf '%s\n' "$problems" \
        "Nothing was changed, because the new version would refuse to start $1." \
        "Correct $config, and repeat the upgrade at once: the old version cannot restart with settings that it does not know." >&2
    return 1
)

for unit in $(list_units); do
    check_unit "$unit"
done
