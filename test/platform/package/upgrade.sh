# SPDX-License-Identifier: Apache-2.0
# The steps of `machines` that upgrade grids of the last release. Each machine has that version in /packages/old.deb.
# shellcheck shell=bash disable=SC2154

old_mcomp() { XDG_CONFIG_HOME=$PWD "$root/packages/old/usr/bin/mcomp" --timeout 4min "$@"; }
install_old() { on "$1" dpkg -i /packages/old.deb &>log || { cat log; wrong "the last release cannot be installed on $1"; }; }
install_new() { on "$1" sh -c 'dpkg -i /packages/mcomp_*.deb' &>log; }
describe_installation() {
    on "$1" sh -c 'mcomp --version; dpkg-query --status mcomp | grep ^Status:
        systemctl show -p InvocationID --state=active "mcomp*.service" | sort'
}

check_refusal() { # HOST REASON
    local before
    before=$(describe_installation "$1")
    ! install_new "$1" || wrong "$1 was upgraded, instead of saying: $2"
    grep -q "$2" log || { cat log; wrong "the refusal does not say: $2"; }
    [ "$(describe_installation "$1")" = "$before" ] || wrong "the refused upgrade has changed or restarted something"
}

check_single_service() {
    [ "$(cd "$root-$1/etc/systemd/system/multi-user.target.wants" && echo mcomp*)" = mcomp.service ] || wrong "$1 has other services enabled"
    [ "$(on "$1" systemctl list-units --plain --no-legend 'mcomp*' | awk '{ print $1, $3 }')" = "mcomp.service active" ] ||
        wrong "$1 does not run mcomp.service alone"
}

upgrade_machine() {
    touch "$root-$1/etc/default/mcomp"
    cat "$root-$1"/etc/{mcomp/mcomp.cfg,default/mcomp} >before
    install_new "$1" || { cat log; wrong "$1 cannot be upgraded"; }
    cat "$root-$1"/etc/{mcomp/mcomp.cfg,default/mcomp} | cmp before || wrong "the upgrade has changed the settings"
    check_single_service "$1"
}

# mark_record HOST SEGMENT: marks a worker's redo record as valid, as a kill of the last release does. test_upgrade_steps.py uses real kills.
mark_record() {
    on "$1" bash -ec 'read_number() { od -An -j "$1" -N "$2" -t "u$2" "$0"; }
        (($(read_number 1528 8) == 0)) # the process is a backup
        tail=$((512 + 256 * $(read_number 1024 4)))
        printf "\1" | dd of="$0" bs=1 seek=$(($(read_number $((tail + 16)) 8) + $(read_number $((tail + 32)) 8))) conv=notrunc,nocreat' "$2"
}

prepare_machine() {
    local commands
    commands=$(sed -n 's/^\$ \(dpkg-deb .*\|sudo sh new.*\)/\1/p' "${manual%/*}/upgrade.md")
    on "$1" sh -ec "cd /packages; ${commands/sudo /}" >/dev/null
}

upgrade_production_grid() {
    local writer count=0
    step "the production grid goes back to the last release"
    (while [ ! -e stop ]; do
        old_mcomp dict add counts calls 1 >/dev/null
        echo $((++count)) >acknowledged
        sleep 0.2
    done) &
    writer=$!
    until_true test -s acknowledged
    sed -i 's/io_threads = "auto"/io_threads = 1/' "$root"-10.0.0.{1,2,3}/etc/mcomp/mcomp.cfg # as "Going back" says
    for host in 10.0.0.{1,2,3}; do
        install_old $host
        on $host mcomp copies --wait 4min >/dev/null
    done

    step "an upgrade is refused while a backup holds an old write, and the manual's steps fail no call"
    until_true mark_record 10.0.0.2 "$(on 10.0.0.2 sh -c 'echo /dev/shm/mcomp.*.0.second')"
    check_refusal 10.0.0.2 prepare-upgrade.sh
    for host in 10.0.0.{1,2,3}; do prepare_machine $host; done
    for host in 10.0.0.{2,1,3}; do
        upgrade_machine $host
        until_true on $host sh -c '! ls -l /proc/[0-9]*/exe | grep "mcomp.*deleted"' # no old program still runs
        on $host mcomp copies --wait 4min >/dev/null
    done
    touch stop
    wait $writer || wrong "a call failed"
    [ "$(old_mcomp dict get counts calls)" = "$(<acknowledged)" ] || wrong "a write was lost or repeated"
    [ "$(mcomp dict get sessions ana)" = kept ] || wrong "data was lost"
}

upgrade_one_node_grid() {
    local host=10.0.0.1 override=$root-10.0.0.1/etc/systemd/system/mcomp.service.d
    step "an upgrade is refused if an override would keep the service from starting"
    for other in 10.0.0.{2,3}; do on $other systemctl stop mcomp; done
    on $host dpkg --purge mcomp &>log
    install_old $host
    until_true on $host mcomp dict put sessions ana old
    mkdir "$override"
    # shellcheck disable=SC2016
    printf '[Service]\nExecStart=\nExecStart=/usr/bin/mcomp run --listen=${ADDRESS}\n' >"$override/listen.conf"
    echo ADDRESS=0.0.0.0 >>"$root-$host/etc/default/mcomp"
    on $host systemctl daemon-reload
    check_refusal $host 'trusted_network = true'
    rm "$override/listen.conf"
    on $host systemctl daemon-reload

    step "the one-node grid keeps its memory and its settings"
    upgrade_machine $host
    [ "$(on $host mcomp --timeout 4min dict get sessions ana)" = old ] || wrong "the upgrade has lost data"
}
