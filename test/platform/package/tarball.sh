# SPDX-License-Identifier: Apache-2.0
# The steps of `machines` for an installation from the tarball. Each machine has the release's files in /packages.
# shellcheck shell=bash disable=SC2154

ssh() { on "$2" "${@:3}"; } # with the real sudo, whose PATH matters
mcomp() { XDG_CONFIG_HOME=$PWD "$root/packages/bin/mcomp" --timeout 4min "$@"; }
get_pid() { on "$1" systemctl show -P MainPID mcomp; }
install_package() { on "$1" sh -c 'dpkg -i /packages/mcomp_*.deb' >/dev/null; }

# install_tarball HOST: runs the manual's commands, with a strict umask.
install_tarball() {
    on "$1" sh -ec "cd /packages; umask 077; $(sed -n '/^## The tarball/,/^```$/s/^\$ //p' "$manual")"
}

install_tarballs() {
    step "the manual's commands install the tarball, also with the sudo settings of RHEL"
    tar -xzf "$root"/packages/*.tar.gz -C "$root/packages" --strip-components=1 # for the administrator
    sed -i 's|secure_path=.*|secure_path = /sbin:/bin:/usr/sbin:/usr/bin|' "$root-10.0.0.2/etc/sudoers"
    for host in 10.0.0.{1,2,3}; do install_tarball "$host"; done
    [ ! -L "$root-10.0.0.1/usr/bin/mcomp" ] || wrong "/usr/bin was changed without need"
}

upgrade_tarballs() {
    local before writer count=0
    step "the same tarball restarts nothing, and another one upgrades each machine while a client writes"
    before=$(get_pid 10.0.0.1)
    install_tarball 10.0.0.1
    [ "$(get_pid 10.0.0.1)" = "$before" ] || wrong "the service was restarted"
    mcomp copies --wait 4min >/dev/null
    (while [ ! -e stop ]; do
        mcomp dict put sessions last $((++count))
        echo "$count" >acknowledged
    done) &
    writer=$!
    for host in 10.0.0.{1,2,3}; do
        on "$host" sh -ec 'cp -r /packages/mcomp-*/ /tmp/next; cd /tmp/next; touch next; sha256sum next >>share/mcomp/SHA256SUMS
            sudo sh share/mcomp/prepare-upgrade.sh; sudo bin/mcomp-setup --install
            cd /; rm -r /tmp/next; sudo mcomp copies --wait 4min >/dev/null'
        ! on "$host" sh -c 'cat /proc/[0-9]*/maps 2>/dev/null; true' | grep '/opt/mcomp/.*deleted' || wrong "an old program still runs"
    done
    touch stop
    wait $writer || wrong "a write failed"
    [ "$(mcomp dict get sessions last)" = "$(<acknowledged)" ] || wrong "a write was lost"
}

switch_to_package_and_back() {
    local host=10.0.0.2
    step "the package and the tarball refuse each other, and take over each other's data"
    on $host touch /var/lib/mcomp/kept
    ! install_package $host || wrong "the package was installed over the tarball"
    on $host sudo mcomp-setup --uninstall
    install_package $host
    on $host sudo mcomp-setup
    mcomp copies --wait 4min >/dev/null
    ! install_tarball $host || wrong "the tarball was installed over the package"
    on $host dpkg --remove mcomp
    install_tarball $host
    on $host sudo mcomp-setup
    on $host dpkg --purge mcomp
    on $host sh -ec 'test -e /var/lib/mcomp/kept; systemctl is-enabled mcomp; systemctl restart mcomp'
    mcomp copies --wait 4min >/dev/null
}
