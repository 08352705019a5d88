#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# usage: sh prepare-upgrade.sh
#
# Prepares a machine or container with servers of 0.9 or earlier for an upgrade. See docs/run/upgrade.md.
#
# Such a server keeps the redo record of a write in which it was killed, even after it has become a backup. When it next takes
# over, it applies that write to newer data. This script marks those records as invalid. A backup does not use them, so it can
# keep running, and no data changes.
#
# This is a shell script so that it can be piped into a running container of the old version.
set -eu

# Offsets in struct layout_header, as in src/storage/segment/layout.h of 0.9.
VERSION=8 TAILS=512 TAIL_CURRENT=1024 NEEDS=1472 STAMP_ATTACH=1528 FILLING=1548 EPOCH=1560 POSITION=1568

die() { echo "prepare-upgrade.sh: $*" >&2; exit 1; }

# read_number OFFSET BYTES: prints an unsigned number in the segment.
read_number() { od -An -j "$1" -N "$2" -t "u$2" "$segment" | tr -d ' '; }

is_copy() {
    [ "$(head -c 8 "$segment" | tr -d '\0')" = MCOMPSEG ] && [ "$(read_number $VERSION 4)" = 2 ] &&
        [ $(($(read_number $NEEDS 1) & 1)) = 1 ]
}

is_follower() { [ "$(read_number $STAMP_ATTACH 8)" = 0 ]; }

# Succeeds if the follower has received the primary's data. Until then, its records belong to its own data, and must stay.
# This is the test of has_followed() in src/storage/segment/unfinished.c.
has_followed() {
    [ "$(read_number $FILLING 4)" != 0 ] ||
        { [ "$(read_number $POSITION 8)" != 0 ] && [ "$(read_number $EPOCH 8)" = "$(read_number $((records + 8)) 8)" ]; }
}

discard_records() {
    tail=$((TAILS + 256 * $(read_number $TAIL_CURRENT 4)))
    records=$(read_number $((tail + 16)) 8)
    bytes=$(read_number $((tail + 24)) 8)
    stride=$(read_number $((tail + 32)) 8)
    [ "$stride" -gt 0 ] || die "the header of $segment is damaged: see 'mcomp doctor'"
    # A follower uses the first record itself, and has overwritten it by the end of its resync.
    for record in $(seq $((records + stride)) "$stride" $((records + bytes - 1))); do
        [ "$(read_number "$record" 4)" != 0 ] || continue
        is_follower || return 0 # a primary's records are in use
        has_followed || die "$segment has not been resynced yet: run 'mcomp copies --wait 1h', and then this script again"
        dd if=/dev/zero of="$segment" seek="$record" bs=4 count=1 oflag=seek_bytes,nofollow conv=notrunc,nocreat status=none
        echo "Discarded an old write in $segment."
    done
}

for segment in /dev/shm/mcomp.*; do
    [ -f "$segment" ] || continue
    [ -r "$segment" ] || die "cannot read $segment: run this script as root"
    if is_copy && is_follower; then
        discard_records
    fi
done
echo "No backup on this machine holds an old write."
