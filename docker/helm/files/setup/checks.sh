# SPDX-License-Identifier: Apache-2.0
# Repeats templates/checks.yaml for rollbacks, and for tools that render the chart without a cluster. Part of setup.sh.
# shellcheck shell=bash

has_data() { get_claim "snapshots-$NAME-0" || get_claim "snapshots-$NAME-1" || get_claim "snapshots-$NAME-2"; }

# describe_layout SETTINGS: prints the settings that can never change, in canonical form.
describe_layout() {
    grep -P '^(grid|segment_size|nodes|node/\d+/address)\t' "$1" |
        sed -E 's/\t(.*)/ = "\1"/; s|^node/([0-9]+)/(.*)|node \1 { \2 }|' >layout.cfg &&
        echo 'security { }' >>layout.cfg &&
        mcomp config check --config layout.cfg | grep -E '^(grid|segment_size|nodes) ' | tr -s ' '
}

check_layout() {
    local key old new pod
    describe_layout installed.settings >installed.layout || die_unreadable "$NAME"
    describe_layout requested.settings >requested.layout
    for key in grid segment_size nodes; do
        old=$(grep "^$key " installed.layout) new=$(grep "^$key " requested.layout)
        [ "$old" = "$new" ] || die "The stored data has '$old', which cannot change to '$new'. $REMEDY"
    done
    old=$(count_nodes installed.settings)
    new=$(count_nodes requested.settings)
    for ((pod = new; pod < old; pod++)); do
        if get_claim "snapshots-$NAME-$pod" && [ "${response[/status/phase]-}" != Pending ]; then
            die "The grid has $old pods, and pods=$new would lose data. Set pods=$old. $PODS_REMEDY"
        fi
    done
}

check_omitted_users() {
    local user
    for user in $(list_users installed.settings); do
        if [[ " $KNOWN_USERS " = *" $user "* ]]; then
            continue
        elif [ "$user" = backup ]; then
            die "These values would stop the backups. Set backup.enabled to true or false."
        fi
        die "These values lack the grid's user $user. Keep it, or set users.$user.enabled=false."
    done
}

check_claims() {
    local size old new spec=/spec/volumeClaimTemplates/0/spec
    if request_stateful_set; then
        size=${response[$spec/resources/requests/storage]}
        old=$(numfmt --from=auto "$size")
        new=$(numfmt --from=auto "$STORAGE_SIZE")
        ((old == new)) || die "These values change the volume claims from $size to $STORAGE_SIZE." \
            "Set storage.size=$size, or see \"Enlarging the volumes\" in docs/reference/helm.md."
        old=${response[$spec/storageClassName]-}
        [ "$old" = "$STORAGE_CLASS" ] || die "The volume claims have storage.className=\"$old\", which cannot change. $REMEDY"
    fi
    if [ "$BACKUP_SIZE" ] && get_claim "$NAME-backup"; then
        size=${response[/spec/resources/requests/storage]}
        old=$(numfmt --from=auto "$size")
        new=$(numfmt --from=auto "$BACKUP_SIZE")
        ((old <= new)) || die "The claim for backups cannot shrink from $size to $BACKUP_SIZE. Set backup.storage.size=$size."
    fi
}
