#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""mcomp init: the files that it writes, and grids started with the commands that it prints."""

import contextlib
import glob
import json
import os
import pathlib
import re
import shutil
import signal
import ssl
import subprocess
import tempfile
import unittest
import urllib.request

from cli import environment, run
from lib import case, network
from lib.grid import program, random_digits
from lib.waiting import PATIENCE, PATIENCE_S, wait_for_end, wait_until

NO_NETWORK = network.enter()  # the generated files have fixed ports
MACHINES = ("10.74.0.1", "10.74.0.2", "10.74.0.3")


class InitCase(unittest.TestCase):
    def setUp(self):
        # journals refuse a tmpfs
        self.directory = self.enterContext(tempfile.TemporaryDirectory(prefix="mcomp-test-", dir="/var/tmp"))

    def mcomp(self, *arguments, **env):
        return run(*arguments, cwd=self.directory, env={"XDG_CONFIG_HOME": self.directory, **env})

    def init(self, *arguments):
        done = self.mcomp("init", *arguments, *([] if "--production" in arguments else ["--trusted-network"]))
        self.assertEqual(done.returncode, 0, done.stderr)
        return done


class Files(InitCase):
    def generate(self, *arguments):
        """Returns what `config check` reports for the generated file."""
        self.init("--force", *arguments)
        return json.loads(self.mcomp("--json", "config", "check").stdout)

    def test_snapshots_fit_size_and_durability(self):
        for size, durability, expected in (
            ("1GiB", "snapshots", '"60s"  full_interval = "1h"  keep = 5  compression = "none" }'),
            ("1GiB", "two-copies-journal", '"10min"  full_interval = "1h"  keep = 2  compression = "zstd"'),
            ("64GiB", "snapshots", '"24h"  keep = 2  compression = "zstd" }'),
            ("64GiB", "two-copies", 'preserve_limit = "8GiB" }'),
            ("1GiB", "two-copies", 'preserve_limit = "256MiB" }'),
        ):
            self.generate("--size", size, "--durability", durability, "a", "b", "c")
            with open(f"{self.directory}/mcomp.cfg", encoding="utf-8") as file:
                self.assertIn(expected, file.read())

    def test_servers_choose_their_io_threads(self) -> None:
        self.assertEqual(self.generate("a")["server"]["io_threads"], "auto")
        self.assertRegex(self.mcomp("config", "check").stdout, r"server\.io_threads +auto\n")
        self.init("--production", "lab", *"abc")
        self.assertIn('io_threads = "auto"', pathlib.Path(self.directory, "lab/mcomp.cfg").read_text("utf-8"))

    def test_read_lease_is_offered_with_two_copies(self) -> None:
        arguments = ("-o", "-", "--durability", "two-copies", "a", "b", "c")
        self.assertIn("\n# read_lease   = true\n", self.init(*arguments).stdout)
        self.assertIn("\nread_lease   = true\n", self.init("--read-lease", *arguments).stdout)
        self.assertIn("needs two copies", self.mcomp("init", "--read-lease", "a").stderr)

    def test_a_production_grid_gets_read_leases_only_on_request(self) -> None:
        def init(directory: str, *arguments: str) -> tuple[bool, bool]:
            """Returns whether init mentions leases, and whether a machine's file has them."""
            printed = self.init("--production", directory, *arguments).stdout
            with open(f"{self.directory}/{directory}/machines/a/mcomp.cfg", encoding="utf-8") as file:
                return "rely on clocks that keep running" in printed, "\nread_lease   = true\n" in file.read()

        self.assertEqual(init("new", *"abc"), (False, False))
        self.assertEqual(init("with", "--read-lease", *"abc"), (True, True))
        self.assertEqual(init("with"), (False, True))  # an existing file keeps them
        self.assertEqual(init("without", "--no-read-lease", *"abc"), (False, False))
        self.assertEqual(init("without"), (False, False))
        self.assertNotRegex(self.mcomp("-c", "without/mcomp.cfg", "config", "check").stdout, "read_lease +true")
        self.assertIn("edit it", self.mcomp("init", "--production", "new", "--no-read-lease").stderr)
        self.assertIn("omit one", self.mcomp("init", "--read-lease", "--no-read-lease", *"abc").stderr)

    def test_durability(self):
        for level, expected in {
            "snapshots": ("off", "ask", 1),
            "journal-1s": ("1s", "journal", 1),
            "journal-always": ("always", "ask", 1),
            "two-copies": ("off", "ask", 2),
            "two-copies-journal": ("always", "ask", 2),
        }.items():
            config = self.generate("--durability", level, "--name", "shop", "--size", "1.5GiB", "a", "b", "c")
            self.assertEqual((config["journal"], config["on_loss"], config.get("copies", 1)), expected)
            self.assertEqual((config["grid"], config["segment_size"], config["warnings"]), ("shop", 3 << 29, []))

    def test_the_defaults_lose_no_write_and_trust_no_network(self) -> None:
        self.assertEqual(self.mcomp("init", "localhost").returncode, 0)
        config = json.loads(self.mcomp("--json", "config", "check").stdout)
        self.assertEqual((config["journal"], config["trusted_network"]), ("always", False))
        self.assertTrue(self.generate("10.0.0.1")["trusted_network"])

    def test_hosts_and_ports(self):
        config = self.generate(
            "DB1",
            "db1",
            "db1:7100",
            "10.0.0.1:7000",
            "2001:DB8:0::1",
            "[2001:db8::1]",
            "[2001:db8::2]:65535",
            "db1:7201",
        )
        self.assertEqual(
            [(node["address"], node["snapshot_address"]) for node in config["nodes"]],
            [
                ("db1:7101", "db1:7202"),
                ("db1:7102", "db1:7203"),
                ("db1:7100", "db1:7200"),
                ("10.0.0.1:7000", "10.0.0.1:7100"),
                ("[2001:db8::1]:7100", "[2001:db8::1]:7200"),
                ("[2001:db8::1]:7101", "[2001:db8::1]:7201"),
                ("[2001:db8::2]:65535", "[2001:db8::2]:7100"),
                ("db1:7201", "db1:7301"),
            ],
        )
        self.assertEqual(
            [node["address"] for node in self.generate("localhost", "127.0.0.1", "::1")["nodes"]],
            ["localhost:7100", "127.0.0.1:7101", "[::1]:7102"],
        )

    def test_second_processes_are_spread_over_other_machines(self):
        for hosts in ("abc", "aabbcc", "abcabc", "abcde"):
            config = self.generate("--durability", "two-copies", *hosts)
            seconds = [node["second_address"][0] for node in config["nodes"]]
            self.assertEqual((config["warnings"], sorted(seconds)), ([], sorted(hosts)))

    def test_weak_placement_gets_a_warning(self):
        self.assertIn("on one machine", self.init("--durability", "two-copies", "-o", "-", *["localhost"] * 3).stderr)
        self.assertIn(
            "without a no process can take over", self.init("--durability", "two-copies", "-o", "-", *"aabc").stderr
        )
        self.assertEqual(os.listdir(self.directory), [])

    def test_largest_grid(self):
        self.assertEqual(
            len(self.generate("--durability", "two-copies", *[f"host{i % 7}" for i in range(256)])["nodes"]), 256
        )

    def test_json(self):
        result = json.loads(self.init("--json", "fe80::1%eth0", "b").stdout)
        with open(os.path.join(self.directory, "mcomp.cfg"), encoding="utf-8") as file:
            self.assertEqual(
                result,
                {"file": "mcomp.cfg", "url": "mcomp://[fe80::1%25eth0]:7100,b:7100/default", "text": file.read()},
            )

    def test_invalid_arguments_write_nothing(self):
        for arguments, message in (
            ([], "HOST... is missing"),
            ([""], "has no host"),
            (['a"b'], "malformed host name"),
            (["a:0"], "no valid port"),
            (["mcomp://a:1"], "is a URL"),
            (["0.0.0.0"], "0.0.0.0"),
            (["a:1", "A:1"], "both listen on a:1"),
            (["localhost:1", "127.0.0.1:1"], "both listen"),
            (["a", "localhost"], "cannot reach localhost"),
            (["--durability", "two-copies", "a", "b", "a"], "three machines"),
            (["--durability", "two-copies", "a"], "three machines"),
            (["--size", "1GB", "a"], "multiple of 4096"),
            (["--size", "4EiB", "--trusted-network", "a", "b"], "would be invalid"),
            (["10.0.0.1"], "add --production DIR for TLS or, if you trust them all, --trusted-network"),
            (["--production", "lab", "--trusted-network", *"abc"], "omit --trusted-network"),
            (["--name", 'x" copies = "2', "a"], "not a valid grid name"),
            (["-o", "a\nb", "a"], "choose another name"),
            (["two-copies", "a", "b", "c"], "--durability two-copies"),
            (["a", "snapshots"], "snapshots:7100"),
            (["-c", "new.cfg", "a"], "--output"),
            (["--production", "lab"], "name the hosts"),
            (["--production", "", *"abc"], "name of a directory"),
            (["--production", "10.0.0.1", *"abc"], "before the hosts"),
            (["--production", "[fd00::1]:7100", *"abc"], "before the hosts"),
            (["--production", "lab", "a"], "three machines"),
            (["--production", "lab", "-o", "x", *"abc"], "omit --output"),
            (["--production", "lab", "--name", "main", *"abc"], "another name"),
            (["a"] * 257, "too many"),
        ):
            done = self.mcomp("init", *arguments)
            self.assertEqual((done.returncode, done.stdout, os.listdir(self.directory)), (2, "", []), arguments)
            self.assertIn(message, done.stderr)

    def test_existing_file_is_replaced_only_with_force(self):
        self.init("first")
        os.symlink("missing", os.path.join(self.directory, "link"))
        for name in ("mcomp.cfg", "link"):
            done = self.mcomp("init", "-o", name, "--trusted-network", "second")
            self.assertEqual((done.returncode, done.stdout), (1, ""))
            self.assertIn("--force", done.stderr)
        self.assertIn("first:7100", self.mcomp("config", "check").stdout)
        self.assertEqual(self.generate("second")["nodes"][0]["address"], "second:7100")
        self.assertEqual(sorted(os.listdir(self.directory)), ["link", "mcomp.cfg", "mcomp.cfg.old"])

    def test_force_keeps_every_old_file_with_its_mode(self):
        path = pathlib.Path(self.directory, "mcomp.cfg")
        for backup, text in (("mcomp.cfg.old", "security { }\n"), ("mcomp.cfg.old2", 'user "ana" { }\n')):
            path.write_text(text, encoding="utf-8")
            path.chmod(0o600)
            self.assertIn(f"kept the old file as {backup}:", self.init("--force", "a").stderr)
            self.assertEqual(
                (path.with_name(backup).read_text(encoding="utf-8"), path.with_name(backup).stat().st_mode & 0o777),
                (text, 0o600),
            )
        self.assertEqual(path.with_name("mcomp.cfg.old").read_text(encoding="utf-8"), "security { }\n")

    def test_name_of_the_package_s_grid_gets_a_warning(self):
        self.assertIn("choose another --name", self.init("--name", "main", "-o", "-", "a").stderr)
        self.assertEqual(self.init("--name", "mainz", "-o", "-", "snapshots:7100", "journal").stderr, "")

    def test_each_loopback_address_has_its_own_ports(self) -> None:
        self.assertIn("127.0.0.2: TCP ports 7101, 7201;", self.init("127.0.0.1", "127.0.0.2").stdout)
        self.assertIn("|two-copies-journal\n", self.init("--help").stdout)

    def test_steps_name_the_service_ports_and_shared_memory(self):
        steps = self.init("--size", "16GiB", "--durability", "two-copies", "a", "b", "c:7000").stdout
        self.assertIn("sudo mcomp-setup\n", steps)
        ports, mib = re.search(r"^ +a: TCP ports (.*); up to (\d+) MiB in /dev/shm$", steps, re.M).groups()
        self.assertEqual(ports, "7100, 7200, 7010, 7110")
        # two segments, and an eighth as much for preserved pages
        self.assertTrue(2 * 1.125 < int(mib) / (16 << 10) < 2 * 1.15, mib)

    def test_only_three_machines_need_space_for_snapshots(self) -> None:
        for nodes, gib, options in (3, 16, ()), (30, 64, ()), (3, 16, ("--shared-snapshots", "/mnt/s")):
            hosts = [f"m{i}" for i in range(nodes)]
            steps = self.init("--force", f"--size={gib}GiB", "--durability=two-copies-journal", *options, *hosts).stdout
            needs = re.findall(r"([\d.]+) GiB of memory in all, and ([\d.]+) GiB of disk", steps)
            self.assertEqual(len(needs), nodes)
            for machine, (memory, disk) in enumerate(needs):
                snapshots = 5 * nodes if machine < 3 and not options else 0
                self.assertLessEqual(float(memory), 2.4 * gib)
                self.assertTrue(12 <= float(disk) / gib - snapshots <= 12.5, steps)
        self.assertIn("Shared storage: 240.0 GiB", steps)
        for path in "", "nas:/export", '/a"b':
            self.assertEqual(self.mcomp("init", "-o", "-", "--shared-snapshots", path, "a").returncode, 2)


class Production(InitCase):
    def read_files(self, pattern: str) -> dict[str, bytes]:
        top = pathlib.Path(self.directory, "lab")
        return {str(path.relative_to(top)): path.read_bytes() for path in top.glob(pattern)}

    def assert_keys(self, users: list[str], **machines: str) -> None:
        expected = {f"machines/{host}/tls/node-{node}.key" for host, nodes in machines.items() for node in nodes}
        expected |= {f"users/{user}/user.key" for user in users}
        self.assertEqual({name for name, data in self.read_files("*/*/**/*.*").items() if b"PRIVATE" in data}, expected)
        self.assertEqual({path.stat().st_mode & 0o777 for path in pathlib.Path(self.directory).rglob("*.key")}, {0o600})

    def test_each_directory_has_only_its_own_keys(self) -> None:
        self.assertRegex(self.init("--production", "lab", *"abc").stdout, r"GiB of memory.* GiB of disk space")
        self.assert_keys(["app", "prometheus"], a="02", b="01", c="12")
        originals = self.read_files("tls/*")
        self.assertIn("omit the hosts", self.mcomp("init", "--production", "lab", *"abc").stderr)
        self.assertIn("edit it", self.mcomp("init", "--production", "lab", "--size", "1GiB").stderr)
        self.init("--production", "lab", "--force", *"bca")
        with open(f"{self.directory}/lab/mcomp.cfg", "a", encoding="utf-8") as file:
            file.write('user "bo" { read = "all" }\nadded_node 3 { address = "d:1" snapshot_address = "d:2"\n')
            file.write('second_address = "a:1" second_snapshot_address = "a:2" }\n')
        self.init("--production", "lab")
        self.assert_keys(["app", "bo", "prometheus"], b="02", c="01", a="123", d="3")
        self.assertLess(originals.items(), self.read_files("tls/*").items())
        self.assertEqual(len(set(self.read_files("**/mcomp.cfg").values())), 1)

    def test_metrics_ports_avoid_those_of_the_nodes(self) -> None:
        self.init("--production", "lab", "a:8000", "b:8100", "c")
        self.assertIn("metrics_port = 8211 ", pathlib.Path(self.directory, "lab/mcomp.cfg").read_text("utf-8"))

    def test_a_refusal_changes_nothing(self) -> None:
        self.init("--production", "lab", *"abc")
        os.unlink(f"{self.directory}/lab/tls/ca.key")
        before = self.read_files("**/*.*")
        for arguments, text in ((["--name", "y", *"abd"], "keep that name"), ([*"abcd"], "ca.key")):
            self.assertIn(text, self.mcomp("init", "--production", "lab", "--force", *arguments).stderr)
            self.assertEqual(self.read_files("**/*.*"), before)

    def test_outdated_files_are_reported_and_kept(self) -> None:
        self.assertNotIn("lab/", self.init("--production", "lab", "A", "[fd00:0::1]", "h3").stderr)
        path = pathlib.Path(self.directory, "lab/mcomp.cfg")
        path.write_bytes(path.read_bytes().replace(b"h3:", b"h9:").replace(b'user "app"', b'user "bo"'))
        before = set(self.read_files("**/*.*"))
        warnings = self.init("--production", "lab").stderr
        self.assertRegex(warnings, r"(?s)machines still has .h3.*users still has .app.*node-2.crt does not name h9")
        for command in re.findall(r"run 'mcomp (.*?)'", warnings):
            self.assertEqual(self.mcomp(*command.split()).returncode, 0)
        self.assertNotIn("does not name", self.init("--production", "lab").stderr)
        self.assertLess(before, set(self.read_files("**/*.*")))

    def test_no_ca_or_own_certificate_is_replaced(self) -> None:
        self.assertNotIn("admin-root", self.init("--production", "lab", *"abc").stdout)
        self.assertIn("MCOMP_CERT=other/tls/admin-root.crt", self.init("--production", "other", *"abc").stdout)
        os.unlink(f"{self.directory}/lab/tls/ca.key")
        self.init("--production", "lab")
        shutil.rmtree(f"{self.directory}/lab/tls")
        self.assertIn("put it back", self.mcomp("init", "--production", "lab").stderr)


def find_children(parent: int) -> list[int]:
    """Returns the servers and snapshot processes of an `mcomp run`."""
    found = []
    for path in glob.glob("/proc/[0-9]*/stat"):
        with contextlib.suppress(OSError):  # the process has exited
            found += re.findall(rb"^(\d+) \(mcomp(?:d|-snapd)\) . %d " % parent, pathlib.Path(path).read_bytes())
    return sorted(map(int, found))


@unittest.skipIf(NO_NETWORK, NO_NETWORK)
class NextSteps(InitCase):
    @classmethod
    def setUpClass(cls):
        for address in MACHINES:
            network.ip("addr", "add", address, "dev", "lo")

    def setUp(self):
        super().setUp()
        self.name = f"init-test-{random_digits()}"
        self.daemons = []
        self.addCleanup(self.cut_power)

    def cut_power(self):
        for daemon in self.daemons:
            daemon.kill()
            daemon.communicate(timeout=PATIENCE_S)  # its children have the pipe too
        self.daemons = []
        for path in glob.glob(f"/dev/shm/mcomp.{self.name}.*"):
            os.unlink(path)

    def shell(self, line, **options):
        path = os.pathsep.join(
            [*(os.path.dirname(program(name)) for name in ("mcomp", "mcompd", "mcomp-snapd")), os.environ["PATH"]]
        )
        process = subprocess.Popen(
            ["sh", "-c", f"exec {line}"],
            cwd=self.directory,
            env=environment(PATH=path, XDG_CONFIG_HOME=self.directory),
            **options,
        )
        self.addCleanup(process.kill)
        return process

    def follow_steps(self, steps):
        """Runs the printed commands, with `mcomp run` in place of each machine's service. Returns a function that runs
        mcomp as a client."""
        commands = re.findall(r"^ +(mcomp.*) &$", steps, re.M)
        commands = commands or [f"mcomp run --host {host}" for host in re.findall(r"(\S+): TCP ports", steps)]
        self.daemons += [self.shell(command, stdout=subprocess.PIPE) for command in commands]
        (doctor,) = re.findall(r"^ +(mcomp .* doctor)$", steps, re.M)
        wait_until(lambda: wait_for_end(self.shell(doctor, stdout=subprocess.DEVNULL)) == 0, what="a healthy grid")
        (url,) = re.findall(r"export MCOMP_URL='(.*)'", steps)
        return lambda *arguments: self.mcomp("--timeout", PATIENCE, *arguments, MCOMP_URL=url)

    def start_grid(self, durability, hosts, config="mcomp.cfg"):
        steps = self.init(
            "--name", self.name, "--size", "1MiB", "--durability", durability, "--output", config, *hosts
        ).stdout
        client = self.follow_steps(steps)
        self.assertEqual(client("add", "0x100", 7).returncode, 0)
        self.assertEqual(client("add", "0x100", 0).stdout, "7\n")
        return steps, client

    def test_snapshots_with_a_path_that_needs_quotes(self):
        self.start_grid("snapshots", ["127.0.0.1"], "ana's $grid.cfg")

    def test_journal_1s(self):
        self.start_grid("journal-1s", MACHINES[:2])

    def test_journal_always_survives_a_power_cut(self):
        steps, _ = self.start_grid("journal-always", ["127.0.0.1"])
        self.cut_power()
        self.assertEqual(self.follow_steps(steps)("add", "0x100", 0).stdout, "7\n")

    def test_two_copies_on_one_machine(self):
        self.start_grid("two-copies", ["127.0.0.1"] * 3)
        self.assertEqual(len(self.mcomp("run", "--list").stdout.splitlines()), 12)

    def test_production_takes_eight_commands_and_survives_kills(self) -> None:
        steps = self.init("--production", "lab", "--name", self.name, "--size", "1MiB", *MACHINES).stdout
        commands = re.findall(r"^ +((?:scp|ssh|mcomp) .*)$", steps, re.M)
        self.assertEqual(len(["init", *commands]), 8)
        services = [f"mcomp -c lab/machines/{host}/mcomp.cfg run --host {host}" for host in MACHINES]
        for config in pathlib.Path(self.directory).glob("lab/machines/*/mcomp.cfg"):
            config.write_text(config.read_text().replace("/var/lib/mcomp", "data"))
        self.daemons += [self.shell(service, stdout=subprocess.PIPE) for service in services]
        self.assertEqual(wait_for_end(self.shell(commands[-1])), 0)

        def is_ready(service: str, check: str = "ready") -> bool:
            return self.mcomp(*service.split()[1:], "--check", check).returncode == 0

        def count() -> int:
            exports = "\n".join(re.findall(r"export .*", steps))
            script = f'{exports}\nexec "$0" --timeout {PATIENCE} dict add visits all 1'
            directory = f"{self.directory}/lab/users/app"
            return int(subprocess.check_output(["sh", "-c", script, program("mcomp")], cwd=directory))

        first = count()
        keys = f"{self.directory}/lab/users/prometheus"
        context = ssl.create_default_context(cafile=f"{keys}/ca.crt")
        context.load_cert_chain(f"{keys}/user.crt", f"{keys}/user.key")
        for port in 7300, 7310:
            with urllib.request.urlopen(f"https://{MACHINES[0]}:{port}/metrics", context=context) as response:
                self.assertIn(b"mcomp_process_info", response.read())
        children = find_children(self.daemons[0].pid)[: case.scale(4)]
        for number, pid in enumerate(children, 1):
            wait_until(lambda: all(map(is_ready, services)), what="readiness")
            os.kill(pid, signal.SIGKILL)
            wait_until(lambda pid=pid: not os.path.exists(f"/proc/{pid}"), what="the child's exit")
            self.assertEqual(count(), first + number)
        wait_until(lambda: all(map(is_ready, services)), what="readiness")
        wait_until(lambda: is_ready(services[1], "settled"), what="a settled machine")
        self.daemons[0].kill()
        wait_until(lambda: not is_ready(services[1]), what="a partner that is not ready")
        self.assertEqual(count(), first + len(children) + 1)
        wait_until(lambda: is_ready(services[1], "settled"), what="a partner that stays settled")

        # The machine returns with both copies, but cannot write the council's log.
        self.daemons[0].stdout.read()  # until its children have exited
        (council,) = glob.glob(f"{self.directory}/lab/machines/{MACHINES[0]}/data/*.0.council")
        fill = f"cd {council}; mount -t tmpfs -o size=1m full $PWD; cp -a . $PWD; cat /dev/zero >$PWD/filler"
        self.daemons.append(self.shell(f"unshare -m sh -c '({fill}); exec {services[0]}'", stdout=subprocess.PIPE))
        for gate in f"{services[0]} --check ready", "mcomp -c lab/mcomp.cfg copies --wait 1ms":
            words = gate.split()[1:]
            wait_until(lambda words=words: "node 0 cannot vote" in self.mcomp(*words).stderr, what="the missing vote")
            self.assertEqual(self.mcomp(*words).returncode, 1)


if __name__ == "__main__":
    case.main()
