#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Takes a snapshot, stores it in the working directory, points the link `latest` to it, and then deletes all but $KEEP backups.
# The files are numbered, so that their order does not depend on the clock.
set -euo pipefail
shopt -s nullglob
exec 9>.lock
flock 9

files=(backup-[0-9][0-9][0-9][0-9][0-9][0-9][0-9]-*.mcsnap)
last=0
[ ${#files[@]} = 0 ] || last=${files[-1]:7:7}
printf -v file 'backup-%07d-%s.mcsnap' $((10#$last + 1)) "$(date --utc +%Y%m%dT%H%M%SZ)"

export TMPDIR=$PWD/.partial
rm -rf "$TMPDIR"
mkdir "$TMPDIR"
mcomp snapshot now --timeout 5min
mcomp snapshot fetch --timeout 5min newest "$TMPDIR/$file"
mv "$TMPDIR/$file" .
ln --symbolic --force "$file" latest
sync .

for ((i = 0; i <= ${#files[@]} - KEEP; i++)); do
    rm --verbose "${files[i]}"
done
