#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Refuses a configuration that does not fit the stored data, then issues missing certificates and stores them as Secrets.
# It keeps all existing keys, so it can be repeated after a failure.
#
# Finally it writes the configuration that the pods use to the ConfigMap NAME-active. That is CONFIG plus earlier revocations and settings.
# The ConfigMap is not part of the release, so a rollback does not reset it.
#
# usage: setup.sh setup|renew CONFIG INSTALLED_CONFIG ACCOUNT_DIRECTORY
#
# `setup` renews the certificates that expire soon, and `renew` those of all nodes and users. The working directory must be
# empty. templates/certificates.yaml sets the variables in capitals.
# shellcheck disable=SC1091,SC2034,SC2153,SC2154
set -euo pipefail
shopt -s nullglob inherit_errexit
umask 077
mode=$1 config=$2 installed=$3 account=$4 scripts=${0%/*} active=configmaps/$NAMESPACE/$NAME-active unlock=''
export MCOMP_CONFIG=$PWD/mcomp.cfg XDG_CONFIG_HOME=$PWD LC_ALL=C

# The Job's ConfigMap has the files of setup/ next to this one.
. "$scripts/api.sh"
. "$scripts/checks.sh"
. "$scripts/access.sh"
. "$scripts/certificates.sh"

die() {
    echo "$*${unlock:+$'\n'$unlock}" >&2
    exit 1
}

die_unreadable() { die "The change cannot be checked, because mcomp.cfg in the ConfigMap $1 is invalid. Repair it with 'kubectl edit configmap $1'."; }

# parse_config FILE: prints the file's settings, if it exists. The next three functions take files with this output.
parse_config() { [ ! -e "$1" ] || awk -f "$scripts/config.awk" "$1"; }
get_setting() { sed -n "s|^$1\t||p" "${@:2}"; }
list_users() { sed -En 's|^user/([-a-z0-9]+)/\t$|\1|p' "$1"; }
count_nodes() { grep -cP '^(added_)?node/\d+/\t' "$1"; }

# Keeps two lines of an existing grid, unless the values set them: read leases, and the explicit default of `migration`,
# which counts in the hash by which the servers compare their configurations.
keep_settings() {
    local key value
    while IFS=$'\t' read -r key value; do
        [ -z "$(get_setting "$key" requested.settings)" ] || continue
        case $key=${value,,} in
            migration=full) echo "$key = \"$value\"" ;;
            *=true | *=yes | *=on) echo "$key = true" ;;
        esac >>mcomp.cfg
    done < <(grep -P '^(read_lease|migration)\t' current.settings)
}

# Loads the records that access.sh describes, and writes the settings that are in effect to current.settings.
load_records() {
    if [ "${versions[$active]-}" ]; then
        cp "$active"/{granted,withdrawn,undo} .
    else
        printf 'app %s\n' 'names *' 'quota all' >granted # the defaults, which a forgotten --reuse-values would bring back
        touch withdrawn
        echo 1 >undo
    fi
    if $is_new || [ ! -e "$installed" ] || { [ -s active.settings ] && grep -q "^# The pods use the ConfigMap" "$installed"; }; then
        cp active.settings current.settings
    else
        cp installed.settings current.settings
        adopt_installed_grants
    fi
}

if [ -z "$API_SERVER" ]; then
    host=$KUBERNETES_SERVICE_HOST
    [[ $host != *:* ]] || host=[$host]
    API_SERVER=https://$host:$KUBERNETES_SERVICE_PORT
fi
token=$(<"$account/token")
echo "header = Authorization: Bearer $token" >wgetrc
mkdir empty
printf '%s\n' "$(<"$config")" >mcomp.cfg
mcomp config check >/dev/null
parse_config mcomp.cfg >requested.settings
[ -z "${RENDERED_FOR-}" ] || unlock="If this was a rollback, the release stays locked until a rollback succeeds."
load_object configmaps "$NAMESPACE/$NAME-active"
parse_config "$active/mcomp.cfg" >active.settings || die_unreadable "$NAME-active"
if [ "$mode" = renew ]; then
    list_revoked {requested,active}.settings >revoked
    update_certificates
    exit
fi

# Helm does not render the chart for a rollback, so RENDERED_FOR is then out of date.
is_rollback=false is_new=true
[[ -z $RENDERED_FOR || $RENDERED_FOR = "${versions[$active]-none}" ]] || is_rollback=true
if [[ $unlock && -e $active/revision ]]; then
    unlock="If this was a rollback, unlock the release with 'helm rollback $RELEASE $(<"$active/revision") --namespace $NAMESPACE', even if that one failed."
fi
if has_data; then is_new=false; fi
if ! $is_new && [ -e "$installed" ]; then
    parse_config "$installed" >installed.settings || die_unreadable "$NAME"
    check_layout
    $is_rollback || check_omitted_users
fi
check_claims
load_records
keep_revocations
$is_new || keep_settings
mcomp config check >/dev/null ||
    die "The configuration is invalid with the earlier revocations. List those that still matter in config.security.revoked, and set undo=$(<undo)."

update_certificates
release_replicas
echo "$REVISION" >revision
store_object configmaps "$NAMESPACE/$NAME-active" mcomp.cfg=mcomp.cfg granted=granted withdrawn=withdrawn undo=undo revision=revision
