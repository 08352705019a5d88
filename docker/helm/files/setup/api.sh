# SPDX-License-Identifier: Apache-2.0
# The client for the Kubernetes API. Part of setup.sh.
# shellcheck shell=bash disable=SC2154

declare -A response # the scalars of the last response, by paths such as /metadata/name
declare -A versions # the resourceVersion of each loaded object that exists

parse_response() {
    local path value
    response=()
    awk -f "$scripts/json.awk" response.json >response.txt || return
    while IFS=$'\t' read -r path value; do
        printf -v value %b "$value"
        response[$path]=$value
    done <response.txt
}

# request PATH [WGET-OPTION...]: calls the API, and sets `response`. Returns 1 if the object does not exist.
# Retries while the API is busy or unreachable, and exits on other errors.
request() {
    local delay status code
    for delay in 0 1 2 4 8 15 30; do
        sleep $delay
        status=0
        wget --config=wgetrc --no-verbose --no-proxy --no-hsts --max-redirect=0 --timeout=30 --tries=1 --server-response \
            --ca-certificate="$account/ca.crt" --ca-directory=empty --content-on-error --output-file=wget.log --output-document=response.json \
            "${@:2}" "$API_SERVER/$1" || status=$?
        if parse_response && ((status == 0)); then return 0; fi
        ((status != 0)) || die "The response from $API_SERVER/$1 is not valid JSON. Check tls.apiServer, and try again."
        [ "${response[/reason]-}" != NotFound ] || return 1
        code=$(awk '$1 ~ /^HTTP\// { code = $2 } END { print code }' wget.log)
        [[ $status = 4 || $code = 429 || $code = 5?? ]] || break # 4 is a network failure
    done
    die "The request to $API_SERVER/$1 failed: $(grep -v '^  ' wget.log) ${response[/message]-}"$'\n'"Correct the cause, and try again."
}

# load_object secrets|configmaps NAMESPACE/NAME: writes the object's files, if it exists, to the directory $1/$2.
load_object() {
    local path decode=(cat)
    [ "$1" != secrets ] || decode=(base64 --decode)
    mkdir -p "$1/$2"
    request "api/v1/namespaces/${2/\///$1/}" || return 0
    versions[$1/$2]=${response[/metadata/resourceVersion]:?is missing in the response for $2}
    for path in "${!response[@]}"; do
        [[ $path != /data/* ]] || printf %s "${response[$path]}" | "${decode[@]}" >"$1/$2/${path#/data/}"
    done
}

# store_object secrets|configmaps NAMESPACE/NAME KEY=FILE...: creates or updates a loaded object if it differs.
# Fails if it was changed since it was loaded.
store_object() {
    local entry data='' changed=false kind=ConfigMap encode=(sed -z 's/[\\"]/\\&/g; s/\n/\\n/g; s/\t/\\t/g')
    [ "$1" != secrets ] || kind=Secret encode=(base64 --wrap=0)
    for entry in "${@:3}"; do
        data+="\"${entry%=*}\": \"$("${encode[@]}" "${entry#*=}")\","
        cmp --silent "${entry#*=}" "$1/$2/${entry%=*}" || changed=true
    done
    $changed || return 0
    cat >body <<EOF
{"apiVersion": "v1", "kind": "$kind", "data": {${data%,}},
 "metadata": {"name": "${2#*/}", "resourceVersion": "${versions[$1/$2]-}", "labels": {"mcomp-grid": "$NAME"}}}
EOF
    request "api/v1/namespaces/${2/\///$1/}?fieldManager=mcomp&force=true" --method=PATCH --body-file=body \
        --header='Content-Type: application/apply-patch+yaml' || die "The namespace ${2%/*} does not exist. Create it first."
    echo "Stored the $kind $2."
}

get_claim() { request "api/v1/namespaces/$NAMESPACE/persistentvolumeclaims/$1"; }
request_stateful_set() { request "apis/apps/v1/namespaces/$NAMESPACE/statefulsets/$NAME" "$@"; }

# After `kubectl scale`, kubectl owns the field `replicas`, and Helm 4 fails halfway when it changes that. Removes such owners.
release_replicas() {
    local i entry operations=''
    request_stateful_set || return 0
    for ((i = 0; ; i++)); do
        entry=/metadata/managedFields/$i
        [ "${response[$entry/operation]-}" ] || break
        [ "${response[$entry/subresource]-}" = scale ] || continue
        operations='{"op": "test", "path": "'$entry'/subresource", "value": "scale"}, {"op": "remove", "path": "'$entry'"},'$operations
    done
    [ -z "$operations" ] || request_stateful_set --method=PATCH --body-data="[${operations%,}]" --header='Content-Type: application/json-patch+json'
}
