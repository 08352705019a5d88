#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# usage: check-services.sh NEW
#
# NEW is the program mcomp of a release. Fails if that release would refuse to start this machine's running or enabled
# mcomp.service, if the machine still has a service for each process, or if a backup needs prepare-upgrade.sh. The package and
# the tarball run this before an upgrade changes anything.
set -ef
mcomp=$1
DEFAULTS=/etc/default/mcomp

refuse() { printf '%s\n' "$@" >&2; exit 1; }
has_systemd() { [ -d /run/systemd/system ]; } # false while an image is built
get_property() { ! has_systemd || systemctl show --value -p "$1" mcomp.service; }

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
    for assignment in $(get_property Environment); do
        case $assignment in [A-Za-z_]*=*) export "${assignment?}" ;; esac
    done
    set -a
    # shellcheck source=/dev/null
    [ ! -f $DEFAULTS ] || . $DEFAULTS
    set +a
}

# Sets `config` and `listen` from the unit's command line, which a local override may have changed.
parse_command() {
    config=${MCOMP_CONFIG:-/etc/mcomp/mcomp.cfg} listen=${MCOMP_LISTEN:-} previous=''
    command=$(get_property ExecStart | sed -n 's/["`]//g; s/.* argv\[\]=\([^;]*\);.*/\1/p')
    for word in $(eval "echo \"$command\"" | sed 's/\(--config\|--listen\)=/\1 /g'); do
        case $previous in
            -c | --config) config=$word ;;
            --listen) listen=$word ;;
        esac
        previous=$word
    done
    case $listen in # `mcomp run` takes a host without a port
        '') ;;
        \[*) listen=$listen:7100 ;;
        *:*) listen=[$listen]:7100 ;;
        *) listen=$listen:7100 ;;
    esac
}

units=$(list_units)
separate=$(echo "$units" | sed /^mcomp.service$/d | xargs)
[ -z "$separate" ] || refuse "Nothing was changed, because these services are no longer supported: $separate." \
    "Upgrade to 0.9 first, whose package and mcomp-setup replace them with mcomp.service." \
    "Or stop and disable them, repeat the upgrade, and run mcomp-setup."
[ -n "$units" ] || exit 0

load_environment
parse_command
[ -e "$config" ] || [ "$(get_property ActiveState)" = active ] || exit 0 # enabled, but never set up
problems=$("$mcomp" config check ${listen:+--listen "$listen"} "$config" 2>&1 >/dev/null) || refuse "$problems" \
    "Nothing was changed, because mcomp.service failed the check of the new version. Correct the cause, and repeat the upgrade." \
    "If you edit $config, repeat it at once: the old version cannot restart with settings that it does not know."
