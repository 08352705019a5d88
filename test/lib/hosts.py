# SPDX-License-Identifier: Apache-2.0
"""Simulated hosts that run the commands which mcomp prints for operators.

Each host has its own processes, /dev/shm, /etc and /var/lib. Scripts stand in for ssh, scp, sudo and systemctl, while
mcomp-setup is the real one. The service gets the variables of the script service.env in the host's directory, if that
exists. Call network.enter() first.
"""

import os
import pathlib
import shutil
import subprocess
from collections.abc import Sequence

from lib import network
from lib.grid import program
from lib.waiting import PATIENCE_S

SETUP = pathlib.Path(__file__).resolve().parents[2] / "src/cli/run/mcomp-setup"
UNSHARE = ["unshare", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]
BOOT = "mount -t tmpfs shm /dev/shm && mount --bind lib /var/lib && mount --bind etc /etc && echo up && read -r off"
SCRIPTS = {
    "ssh": """[ "$1" != -t ] || shift
export HOME="$HOSTS/$1" MCOMP_HOST="$1"
shift
read -r pid <"$HOME/pid"
exec nsenter --target "$pid" --mount --net --root --pid="/proc/$pid/ns/pid_for_children" sh -c "cd && $*"
""",
    "scp": 'test -e "$HOSTS/${3%:}/pid" && exec cp -r "$2" "$HOSTS/${3%:}/"',
    "sudo": '[ "$1" != -u ] || shift 2\nexec "$@"',
    "systemctl": """run="mcomp --timeout 5min --config /etc/mcomp/mcomp.cfg run"
[ ! -e service.env ] || . ./service.env
case $1 in
    enable) : >/etc/enabled ;;
    disable) rm -f /etc/enabled; $run --signal stop ;;
    *start) $run --signal stop; $run </dev/null >>log 2>&1 &
        until $run --check alive >/dev/null 2>&1; do kill -0 $!; done ;;
esac
""",
}


def check_support() -> str | None:
    """Returns why hosts cannot be simulated here, or None."""
    done = subprocess.run([*UNSHARE, "true"], capture_output=True, text=True, check=False)
    return done.stderr if done.returncode else None


class Hosts:
    def __init__(self, directory: pathlib.Path) -> None:
        self.top = directory / "hosts"
        self.running: dict[str, subprocess.Popen[bytes]] = {}
        tools = self.top / "bin"
        tools.mkdir(parents=True)
        for name, text in {**SCRIPTS, "mcomp-setup": SETUP.read_text()}.items():
            (tools / name).write_text(f"#!/bin/sh -e\n{text}\n")
            (tools / name).chmod(0o755)
        for name in "mcomp", "mcompd":
            (tools / name).symlink_to(program(name))
        self.variables = {"HOSTS": str(self.top), "PATH": f"{tools}{os.pathsep}{os.environ['PATH']}"}

    def boot(self, host: str, launcher: Sequence[str] = ()) -> None:
        """Starts a host, and its service if that is enabled. A new one has empty disks. Without the `launcher` of a
        network.Network, it shares the test's network."""
        home = self.top / host
        if not launcher:
            network.ip("addr", "replace", host, "dev", "lo")
        if not home.exists():
            for name in "lib", "etc/systemd/system", "etc/alternatives":
                (home / name).mkdir(parents=True)
            (home / "etc/passwd").write_text("root:x:0:0:::\nmcomp:x:0:0:::\n")
            (home / "etc/alternatives/awk").symlink_to(os.path.realpath("/usr/bin/awk"))
            shutil.copy("/etc/ld.so.cache", home / "etc")
        command = [*launcher, *UNSHARE, "sh", "-c", BOOT]
        init = subprocess.Popen(command, cwd=home, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        self.running[host] = init
        assert init.stdout
        assert init.stdout.readline() == b"up\n"
        (home / "pid").write_text(f"{init.pid}\n")
        if (home / "etc/enabled").exists():
            self.ssh(host, "systemctl start mcomp")

    def ssh(self, host: str, line: str) -> str:
        return subprocess.check_output(
            [self.top / "bin/ssh", host, line], env=os.environ | self.variables, text=True, timeout=PATIENCE_S
        )

    def cut_power(self, *hosts: str) -> None:
        """Kills the processes and drops the shared memory of these hosts, or of all. Unsynced files survive."""
        stopping = {host: self.running.pop(host) for host in hosts or list(self.running)}
        for host, init in stopping.items():
            (self.top / host / "pid").unlink(missing_ok=True)
            assert init.stdin
            init.stdin.close()
        for init in stopping.values():
            with init:
                init.wait(PATIENCE_S)

    def destroy(self, host: str) -> None:
        self.cut_power(host)
        shutil.rmtree(self.top / host)

    def read_logs(self, lines: int) -> str:
        """Returns the end of each host's log."""
        return "\n".join(
            line
            for log in sorted(self.top.glob("*/log"))
            for line in [str(log), *log.read_text().splitlines()[-lines:]]
        )
