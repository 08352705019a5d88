# SPDX-License-Identifier: Apache-2.0
# The steps of `machines` that upgrade grids of 0.8 without TLS. Each machine has that version in /packages/old.deb.
# shellcheck shell=bash disable=SC2154

old_mcomp() { "$root/packages/old/usr/bin/mcomp" --config open.cfg --timeout 4min "$@"; }
install_old() { on "$1" dpkg -i /packages/old.deb &>log || { cat log; wrong "0.8 cannot be installed on $1"; }; }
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
    cat "$root-$1"/etc/{mcomp/mcomp.cfg,default/mcomp} >before
    install_new "$1" || { cat log; wrong "$1 cannot be upgraded"; }
    cat "$root-$1"/etc/{mcomp/mcomp.cfg,default/mcomp} | cmp before || wrong "the upgrade has changed the settings"
    check_single_service "$1"
}

upgrade_one_node_grid() {
    local host=10.0.0.1 override=$root-10.0.0.1/etc/systemd/system/mcompd.service.d
    step "an upgrade is refused if it would lose an override, or open a grid without TLS to the network"
    until_true on $host mcomp dict put sessions ana old
    mkdir "$override"
    printf '[Service]\nNice=1\n' >"$override/nice.conf"
    check_refusal $host mcompd.service.d/nice.conf
    mv "$override" "${override/mcompd/mcomp}"
    override=${override/mcompd/mcomp}
    printf '[Service]\nExecStart=\nExecStart=/usr/bin/mcomp run --listen=${ADDRESS}\n' >"$override/listen.conf"
    echo ADDRESS=0.0.0.0 >>"$root-$host/etc/default/mcomp"
    on $host systemctl daemon-reload
    check_refusal $host 'trusted_network = true'
    rm "$override/listen.conf"
    on $host systemctl daemon-reload

    step "the one-node grid moves to mcomp.service with its memory and its settings, which also survive the way back"
    upgrade_machine $host
    [ "$(on $host mcomp --timeout 4min dict get sessions ana)" = old ] || wrong "the upgrade has lost data"
    install_old $host
    check_single_service $host
    [ "$(on $host mcomp --timeout 4min dict get sessions ana)" = old ] || wrong "going back has lost data"
}

# The client keeps a connection whose Hello lacks supports_growth, until file descriptor 7 is closed.
check_refusal_for_old_client() {
    step "an upgrade is refused while a client without supports_growth is connected"
    exec 7> >(PYTHONPATH=$here/../.. exec /usr/bin/python3 -B -c '
import pathlib, sys
from lib.wire import Connection
with Connection(("10.0.0.1", 7100), hello=False) as node:
    assert node.call("hello", protocol_version=1, program="billing", supports_growth=False)["status"] == "OK"
    pathlib.Path("connected").touch()
    sys.stdin.read()
pathlib.Path("connected").unlink()')
    until_true test -e connected
    check_refusal "$1" 'refuse these connected programs: billing on 10.0.0.9\.$'
    exec 7>&-
    until_true test ! -e connected
}

check_refusal_for_other_processes() {
    step "an upgrade is refused if mcomp.service would run other processes than the separate services"
    on "$1" systemctl disable --quiet --now mcomp-snapd-second@1
    on "$1" systemctl enable --quiet mcompd@0
    check_refusal "$1" 'would also run mcomp-snapd-1-second:'
    grep -q 'would not run mcompd-0:' log || { cat log; wrong "a server would be lost"; }
    on "$1" systemctl disable --quiet mcompd@0
    on "$1" systemctl enable --quiet mcomp-snapd-second@1
}

# The last machine has a service for each process.
start_open_grid() {
    printf 'grid = "open"\nsegment_size = "8MiB"\nnodes = 3\ncopies = 2\n' >open.cfg
    for i in 0 1 2; do
        local home=10.0.0.$((i + 1)) away=10.0.0.$(((i + 1) % 3 + 1))
        echo "node $i { address = \"$home:7100\"  snapshot_address = \"$home:7200\""
        echo "    second_address = \"$away:7110\"  second_snapshot_address = \"$away:7210\" }"
    done >>open.cfg
    for host in 10.0.0.{1,2,3}; do install -m 644 open.cfg "$root-$host/etc/mcomp/mcomp.cfg"; done
    on 10.0.0.1 systemctl restart mcomp
    on 10.0.0.2 mcomp-setup >/dev/null
    # If both are restarted in one transaction, systemd sometimes cannot put the server into its cgroup (status 219).
    on 10.0.0.3 sh -ec 'systemctl stop mcomp-snapd mcompd; systemctl start mcompd; systemctl start mcomp-snapd'
    on 10.0.0.3 systemctl enable --quiet --now mcompd-second@1 mcomp-snapd-second@1
    old_mcomp copies --wait 4min >/dev/null
}

# On two machines, a process of 0.8 exits after the key is added, and cannot start again.
upgrade_open_grid() {
    local writer count=0
    step "a grid without TLS is upgraded once each machine has the key, and no call of a 0.8 client fails"
    start_open_grid
    (while [ ! -e stop ]; do
        old_mcomp dict add counts calls 1 >/dev/null
        echo $((++count)) >acknowledged
    done) &
    writer=$!
    until_true test -s acknowledged
    check_refusal 10.0.0.1 'trusted_network = true'
    check_refusal 10.0.0.3 'trusted_network = true'
    for host in 10.0.0.{1,2,3}; do
        echo 'trusted_network = true' >>"$root-$host/etc/mcomp/mcomp.cfg"
        case $host in
            *.1) check_refusal_for_old_client $host ;;
            *.2) ! on $host systemctl restart mcomp 2>/dev/null || wrong "0.8 accepts the key" ;;
            *.3)
                check_refusal_for_other_processes $host
                on $host systemctl kill --kill-who=main --signal=KILL mcompd-second@1
                ;;
        esac
        upgrade_machine $host
        until_true on $host sh -c '! ls -l /proc/[0-9]*/exe | grep "mcomp.*deleted"' # no old program still runs
        on $host mcomp copies --wait 4min >/dev/null
    done
    touch stop
    wait $writer || wrong "a call failed"
    [ "$(old_mcomp dict get counts calls)" = "$(<acknowledged)" ] || wrong "a write was lost or repeated"
}

go_back() {
    local host=10.0.0.1
    step "a machine of the production grid goes back to 0.8"
    on $host sh -ec "echo 'defaults = \"0.8\"' >>/etc/mcomp/mcomp.cfg"
    install_old $host
    on $host mcomp-setup >/dev/null
    check_single_service $host
    wait_until_ready
    [ "$(mcomp dict get sessions ana)" = kept ] || wrong "going back has lost data"
}

upgrade_from_0_8() {
    go_back
    for host in 10.0.0.{1,2,3}; do
        on $host dpkg --purge mcomp &>log
        install_old $host
    done
    upgrade_one_node_grid
    upgrade_open_grid
}
