#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Refuses a configuration that does not fit the stored data, then issues missing certificates and stores them as Secrets.
# It keeps all existing keys, so it can be repeated after a failure.
#
# usage: setup.sh setup|renew CONFIG INSTALLED_CONFIG ACCOUNT_DIRECTORY
#
# `setup` renews the certificates that expire soon, and `renew` those of all nodes and users. The working directory must be
# empty. templates/certificates.yaml sets the variables in capitals.
# shellcheck disable=SC2153
set -euo pipefail
shopt -s nullglob inherit_errexit
umask 077
mode=$1 config=$2 installed=$3 account=$4
new_ca='To start over, see "Replacing the CA" in docs/reference/helm.md.'
export MCOMP_CONFIG=$PWD/mcomp.cfg XDG_CONFIG_HOME=$PWD

die() {
    echo "$*" >&2
    exit 1
}

# request PATH [WGET-OPTION...]: calls the API, and sets `response`. Returns 1 if the object does not exist, and exits on other errors.
request() {
    if ! response=$(wget --config=wgetrc --no-verbose --no-proxy --no-hsts --max-redirect=0 --timeout=60 --tries=5 --retry-connrefused \
        --ca-certificate="$account/ca.crt" --ca-directory=empty --content-on-error --output-file=wget.log --output-document=- \
        "${@:2}" "$API_SERVER/$1"); then
        [[ $response =~ \"reason\":\ *\"NotFound\" ]] && return 1
        die "The request to $API_SERVER/$1 failed: $(cat wget.log) $(grep -o '"message":.*' <<<"$response")"
    fi
    response=$(tr -d ' \n' <<<"$response")
}

# load_secret NAMESPACE/NAME: writes the Secret's files, if it exists, to that directory in `secrets`.
declare -A versions
load_secret() {
    local entry entries pattern='"data":\{([^}]*)\}'
    mkdir -p "secrets/$1"
    request "api/v1/namespaces/${1/\///secrets/}" || return 0
    [[ $response =~ \"resourceVersion\":\"([^\"]*)\" ]] || die "The API's response for $1 is not a Secret."
    versions[$1]=${BASH_REMATCH[1]}
    [[ $response =~ $pattern ]] || return 0
    IFS=, read -ra entries <<<"${BASH_REMATCH[1]//\"/}"
    for entry in "${entries[@]}"; do
        base64 --decode <<<"${entry#*:}" >"secrets/$1/${entry%%:*}"
    done
}

# store_secret NAMESPACE/NAME KEY=FILE...: creates or updates a loaded Secret if it differs. Fails if it was changed since it was loaded.
store_secret() {
    local entry data='' changed=false
    for entry in "${@:2}"; do
        data+="\"${entry%=*}\": \"$(base64 --wrap=0 "${entry#*=}")\","
        cmp --silent "${entry#*=}" "secrets/$1/${entry%=*}" || changed=true
    done
    $changed || return 0
    cat >body <<EOF
{"apiVersion": "v1", "kind": "Secret", "data": {${data%,}},
 "metadata": {"name": "${1#*/}", "resourceVersion": "${versions[$1]-}", "labels": {"mcomp-grid": "$NAME"}}}
EOF
    request "api/v1/namespaces/${1/\///secrets/}?fieldManager=mcomp&force=true" --method=PATCH --body-file=body \
        --header='Content-Type: application/apply-patch+yaml' || die "The namespace ${1%/*} does not exist. Create it first."
    echo "Stored the Secret $1."
}

has_data() {
    local pod
    for pod in 0 1 2; do
        request "api/v1/namespaces/$NAMESPACE/persistentvolumeclaims/snapshots-$NAME-$pod" && return
    done
}

is_running() { request "apis/apps/v1/namespaces/$NAMESPACE/statefulsets/$NAME" && [[ $response =~ \"readyReplicas\":[1-9] ]]; }

# count_nodes FILE: the file has the output of `mcomp config check`.
count_nodes() { awk '$1 ~ /^[0-9]+$/ && $2 ~ /:/ { last = $1 } END { print last + 1 }' "$1"; }

# Unlike the templates' checks, this one also runs for rollbacks, and for tools that render the chart without a cluster.
check_layout() {
    local key old new remedy="$REMEDY If this was a rollback, unlock the release by rolling back to the revision that 'helm history' shows as deployed."
    mcomp config check --config "$installed" >old.txt
    for key in grid segment_size nodes; do
        old=$(grep "^$key " old.txt | tr -s ' ') new=$(grep "^$key " new.txt | tr -s ' ')
        [ "$old" = "$new" ] || die "The stored data has '$old', which cannot change to '$new'. $remedy"
    done
    old=$(count_nodes old.txt) new=$(count_nodes new.txt)
    [ "$new" -ge "$old" ] || die "The grid has $old pods, and pods=$new would lose data. $remedy"
    if [ "${SETS_STRICT_NAMES-}" = false ] && grep -q '^strict_names *true' new.txt && ! grep -q '^strict_names *true' old.txt; then
        die "This would turn on strict_names for an existing grid, which can break its programs. Set config.strict_names to false, or to true if you want that."
    fi
}

# import_file SECRET/KEY FILE: copies a loaded file, if it exists, to `tls`.
import_file() { [ ! -e "secrets/$NAMESPACE/$1" ] || cp "secrets/$NAMESPACE/$1" "tls/$2"; }

load_nodes() {
    local file
    load_secret "$NAMESPACE/$TLS_SECRET"
    for file in "${node_files[@]}"; do
        import_file "$TLS_SECRET/$file" "$file"
    done
}

load_clients() {
    local client
    for client in $CLIENTS; do
        load_secret "${client#*=}"
        import_file "${client#*/}/user.crt" "${client%=*}.crt"
        import_file "${client#*/}/user.key" "${client%=*}.key"
    done
}

load_or_create_ca() {
    local issued=(tls/*.crt)
    load_secret "$NAMESPACE/$CA_SECRET"
    import_file "$CA_SECRET/ca.crt" ca.crt
    import_file "$CA_SECRET/ca.key" ca.key
    [[ -e tls/ca.crt && -e tls/ca.key ]] && return
    if [[ $mode = renew || $CA_SECRET != "$NAME-ca" || ${versions[$NAMESPACE/$CA_SECRET]-} || ${#issued[@]} != 0 ]] || is_running; then
        die "The Secret $CA_SECRET must contain the grid's ca.crt and ca.key. Restore it. $new_ca"
    fi
    mcomp cert init >/dev/null
}

# issue_certificate IDENTITY: the identity is a role and a name, such as node-0 or user-app.
issue_certificate() {
    if [ ! -e "tls/$1.crt" ]; then
        mcomp cert "${1%%-*}" "${1#*-}" >/dev/null
    elif ! mcomp cert show "tls/$1.crt" >shown 2>&1; then
        die "$(cat shown)"$'\n'"The certificate of $1 does not fit this grid's name or the CA in $CA_SECRET. Restore the original ones. $new_ca"
    elif [ "$mode" = renew ]; then
        mcomp cert renew "$1" >/dev/null
    fi
}

# store_client IDENTITY=NAMESPACE/NAME
store_client() { store_secret "${1#*=}" ca.crt=tls/ca.crt "user.crt=tls/${1%=*}.crt" "user.key=tls/${1%=*}.key" url=url; }

# The CA comes first, so that a failure never leaves certificates without it.
store_certificates() {
    local file client entries=()
    store_secret "$NAMESPACE/$CA_SECRET" ca.crt=tls/ca.crt ca.key=tls/ca.key
    for file in ca.crt "${node_files[@]}"; do
        entries+=("$file=tls/$file")
    done
    store_secret "$NAMESPACE/$TLS_SECRET" "${entries[@]}"
    for client in $CLIENTS; do
        store_client "$client"
    done
}

# store_copy IDENTITY=NAMESPACE/NAME: like store_client, for a namespace that other grids may write to as well.
store_copy() {
    local secret=${1#*=}
    load_secret "$secret"
    if [ -e "secrets/$secret/url" ] && ! cmp --silent url "secrets/$secret/url"; then
        die "The Secret $secret belongs to $(cat "secrets/$secret/url"). Give this release or its user another name, or delete that Secret."
    fi
    store_client "$1"
}

if [ -z "$API_SERVER" ]; then
    host=$KUBERNETES_SERVICE_HOST
    [[ $host != *:* ]] || host=[$host]
    API_SERVER=https://$host:$KUBERNETES_SERVICE_PORT
fi
echo "header = Authorization: Bearer $(cat "$account/token")" >wgetrc
printf %s "$URL" >url
mkdir tls empty
cp "$config" mcomp.cfg
mcomp config check >new.txt
if [ -e "$installed" ] && has_data; then
    check_layout
fi

nodes=() node_files=()
for ((i = $(count_nodes new.txt) - 1; i >= 0; i--)); do
    nodes+=("node-$i") node_files+=("node-$i.crt" "node-$i.key")
done
load_nodes
if [ -z "$CA_SECRET" ]; then
    for file in ca.crt "${node_files[@]}"; do
        [ -e "secrets/$NAMESPACE/$TLS_SECRET/$file" ] || die "Add $file to the Secret $TLS_SECRET, which tls.existingSecret names."
    done
    exit 0
fi
load_clients
load_or_create_ca
mcomp cert renew >/dev/null
for identity in "${nodes[@]}" $CLIENTS; do
    issue_certificate "${identity%=*}"
done
store_certificates

# A deleted namespace must not keep the other certificates from being renewed.
status=0
for copy in $COPIES; do
    (store_copy "$copy") || status=1
done
exit $status
