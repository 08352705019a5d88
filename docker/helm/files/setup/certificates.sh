# SPDX-License-Identifier: Apache-2.0
# Issues and renews certificates, and stores them as Secrets. Part of setup.sh.
# shellcheck shell=bash disable=SC2153,SC2154

new_ca='To start over, see "Replacing the CA" in docs/reference/helm.md.'

is_running() { request_stateful_set && ((${response[/status/readyReplicas]-0} > 0)); }

# import_file SECRET/KEY FILE: copies a loaded file, if it exists, to `tls`.
import_file() { [ ! -e "secrets/$NAMESPACE/$1" ] || cp "secrets/$NAMESPACE/$1" "tls/$2"; }

load_nodes() {
    local file
    load_object secrets "$NAMESPACE/$TLS_SECRET"
    for file in "${node_files[@]}"; do
        import_file "$TLS_SECRET/$file" "$file"
    done
}

load_clients() {
    local client
    for client in $CLIENTS; do
        load_object secrets "${client#*=}"
        import_file "${client#*/}/user.crt" "${client%=*}.crt"
        import_file "${client#*/}/user.key" "${client%=*}.key"
    done
}

load_or_create_ca() {
    local issued=(tls/*.crt)
    load_object secrets "$NAMESPACE/$CA_SECRET"
    import_file "$CA_SECRET/ca.crt" ca.crt
    import_file "$CA_SECRET/ca.key" ca.key
    [[ -e tls/ca.crt && -e tls/ca.key ]] && return
    if [[ $mode = renew || $CA_SECRET != "$NAME-ca" || ${versions[secrets/$NAMESPACE/$CA_SECRET]-} || ${#issued[@]} != 0 ]] || is_running; then
        die "The Secret $CA_SECRET must contain the grid's ca.crt and ca.key. Restore it. $new_ca"
    fi
    mcomp cert init >/dev/null
}

# issue_certificate IDENTITY: the identity is a role and a name, such as node-0 or user-app.
issue_certificate() {
    [ ! -e "unrenewed/$1.crt" ] || return 0
    if [ ! -e "tls/$1.crt" ]; then
        mcomp cert "${1%%-*}" "${1#*-}" >/dev/null
    elif ! mcomp cert show "tls/$1.crt" >shown 2>&1; then
        die "$(cat shown)"$'\n'"The certificate of $1 does not fit this grid's name or the CA in $CA_SECRET. Restore the original ones. $new_ca"
    elif [ "$mode" = renew ]; then
        mcomp cert renew "$1" >/dev/null
    fi
}

# store_client IDENTITY=NAMESPACE/NAME
store_client() { store_object secrets "${1#*=}" ca.crt=tls/ca.crt "user.crt=tls/${1%=*}.crt" "user.key=tls/${1%=*}.key" url=url; }

# The CA comes first, so that a failure never leaves certificates without it.
store_certificates() {
    local file client entries=()
    store_object secrets "$NAMESPACE/$CA_SECRET" ca.crt=tls/ca.crt ca.key=tls/ca.key
    for file in ca.crt "${node_files[@]}"; do
        entries+=("$file=tls/$file")
    done
    store_object secrets "$NAMESPACE/$TLS_SECRET" "${entries[@]}"
    for client in $CLIENTS; do
        store_client "$client"
    done
}

# store_copy IDENTITY=NAMESPACE/NAME: like store_client, for a namespace that other grids may write to as well.
store_copy() {
    local secret=${1#*=}
    load_object secrets "$secret"
    if [ -e "secrets/$secret/url" ] && ! cmp --silent url "secrets/$secret/url"; then
        die "The Secret $secret belongs to $(cat "secrets/$secret/url"). Give this release or its user another name, or delete that Secret."
    fi
    store_client "$1"
}

# A deleted namespace must not keep the other certificates from being renewed.
store_copies() {
    local copy failed=''
    for copy in $COPIES; do
        unlock='' store_copy "$copy" & # `set -e` would be off on the left side of ||
        wait $! || failed+=" ${copy#*=}"
    done
    [ -z "$failed" ] || die "These Secrets were not stored:$failed. Correct the cause, or remove their namespaces from the value users."
}

# A renewal would give a revoked key a valid serial number. Copies such certificates to `unrenewed`.
save_revoked_certificates() {
    local file
    [ -s revoked ] || return 0
    for file in tls/*-*.crt; do
        mcomp cert show --json "$file" >response.json || true # issue_certificate reports invalid ones
        parse_response || die "The certificate ${file#*/} is unreadable. Restore its Secret. $new_ca"
        if grep -qx "${response[/serial]}" revoked; then
            cp "$file" unrenewed
            echo "${file#*/} is revoked, and is not renewed. For a new key, delete it and its key from its Secret, and upgrade."
        fi
    done
}

update_certificates() {
    local i file identity nodes=() node_files=()
    mkdir tls unrenewed
    printf %s "$URL" >url
    i=$(count_nodes requested.settings)
    while ((i--)); do
        nodes+=("node-$i") node_files+=("node-$i.crt" "node-$i.key")
    done
    load_nodes
    if [ -z "$CA_SECRET" ]; then
        for file in ca.crt "${node_files[@]}"; do
            [ -e "secrets/$NAMESPACE/$TLS_SECRET/$file" ] || die "Add $file to the Secret $TLS_SECRET, which tls.existingSecret names."
        done
        return
    fi
    load_clients
    load_or_create_ca
    save_revoked_certificates
    mcomp cert renew >/dev/null
    for identity in "${nodes[@]}" $CLIENTS; do
        issue_certificate "${identity%=*}"
    done
    cp -rT unrenewed tls
    store_certificates
    store_copies
}
