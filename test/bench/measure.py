# SPDX-License-Identifier: Apache-2.0
"""What the measurements of this folder share: Redis, the machine they ran on, and how they report."""
import contextlib
import datetime
import json
import os
import platform
import shutil
import subprocess
import sys

TOP = os.path.abspath(os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", ".."))
sys.path.insert(0, os.path.join(TOP, "test"))
from lib.grid import Grid, Port, program  # noqa: E402
from lib.waiting import wait_until  # noqa: E402

READY_S = 30


def tool(name):
    """Path of a program of this folder, of the build under test."""
    return os.path.join(os.path.dirname(program("mcomp")), "..", "..", "test", "bench", name)


# Debian's redis-tools brings the server under another name; a Redis program does what it is called as.
def redis_server():
    return shutil.which("redis-server") or shutil.which("redis-check-rdb")


class Redis:
    """A Redis server that saves nothing by itself; further options as on its command line. program: of a relative that takes the same options.
    certificate: it speaks TLS, and wants this certificate of its clients, too."""

    def __init__(self, *options, program=None, certificate=None):
        self.options, self.program, self.certificate = options, program, certificate
        self.client = ["--tls", "--cacert", certificate.ca, "--cert", certificate.cert, "--key", certificate.key] if certificate else []

    def __enter__(self):
        self.port = Port()
        files = self.certificate
        ports = ["--port", "0", "--tls-port", str(self.port.number), "--tls-ca-cert-file", files.ca, "--tls-cert-file", files.cert, "--tls-key-file",
                 files.key] if files else ["--port", str(self.port.number)]
        self.process = subprocess.Popen(["redis-server", *ports, "--bind", "127.0.0.1", "--save", "", "--appendonly", "no",
                                         *self.options], executable=self.program or redis_server(), stdout=subprocess.DEVNULL, stdin=subprocess.DEVNULL)
        wait_until(lambda: self.say("PING") == "PONG", READY_S, "Redis")
        return self

    def __exit__(self, *_):
        self.process.terminate()
        self.process.wait()
        self.port.close()

    def say(self, *words):
        return subprocess.run(["redis-cli", "-p", str(self.port.number), *self.client, *words], capture_output=True, text=True, check=False).stdout.strip()


def place(process, cores):
    """All threads of a process, and those that they start from now on."""
    with contextlib.suppress(FileNotFoundError):  # it has ended
        for thread in os.listdir(f"/proc/{process}/task"):
            with contextlib.suppress(ProcessLookupError):
                os.sched_setaffinity(int(thread), cores)


@contextlib.contextmanager
def apart(server, backup=None):
    """For single requests: the server has a core of its own, and clients that are started meanwhile share another one with the backup. So each message goes to
    the other core, as it goes to another machine in real life. The kernel places them now on one core, now on two, which gives two different medians."""
    cores = sorted(os.sched_getaffinity(0))
    processes = {os.getpid(): cores[0], server.pid: cores[1 % len(cores)], **({backup.pid: cores[0]} if backup else {})}
    try:
        for process, core in processes.items():
            place(process, {core})
        yield
    finally:
        for process in processes:
            place(process, cores)


@contextlib.contextmanager
def awake():
    """Keep each core awake with a loop that gives way to all other work. In a virtual machine, waking a core can take longer than a request, and that time
    changes from second to second."""
    loops = [subprocess.Popen(["chrt", "--idle", "0", "taskset", "-c", str(core), "sh", "-c", "while kill -0 $PPID; do :; done"])
             for core in os.sched_getaffinity(0)]
    try:
        yield
    finally:
        for loop in loops:
            loop.kill()
            loop.wait()


@contextlib.contextmanager
def build_of(folder):
    """Programs come from this build folder meanwhile; None: from the one under test."""
    kept = os.environ.get("MCOMP_BUILD")
    if folder:
        os.environ["MCOMP_BUILD"] = os.path.abspath(folder)
    try:
        yield
    finally:
        if folder and kept is None:
            del os.environ["MCOMP_BUILD"]
        elif folder:
            os.environ["MCOMP_BUILD"] = kept


class BuildGrid(Grid):
    """A grid whose daemons and command line come from a build folder; None: from the one under test."""

    def __init__(self, folder, **options):
        super().__init__(**options)
        self.folder = folder

    def __enter__(self):
        with build_of(self.folder):
            return super().__enter__()

    def __exit__(self, *cause):
        with build_of(self.folder):
            return super().__exit__(*cause)

    def mcomp(self, *arguments, **options):
        with build_of(self.folder):
            return super().mcomp(*arguments, **options)


def install(all_needed=True):
    """The peers, if they are missing. all_needed: ends the program if that fails."""
    if subprocess.run([os.path.join(TOP, "scripts", "install-deps"), "bench"], check=False).returncode != 0 and all_needed:
        sys.exit(1)


def find_server(name):
    """Returns the path of the server "redis" or "valkey", or None. If it is not on the PATH, micromamba puts conda-forge's into the build directory."""
    prefix, server = tool(name), f"{name}-server"
    search_path = os.pathsep.join((os.environ.get("PATH", ""), os.path.join(prefix, "bin")))
    if not shutil.which(server, path=search_path) and shutil.which("micromamba") and os.environ.get("MCOMP_SKIP_DEPS") != "1":
        subprocess.run(["micromamba", "create", "--yes", "--quiet", "--prefix", prefix, "--channel", "conda-forge", server],
                       stdout=subprocess.DEVNULL, check=False)
    return shutil.which(server, path=search_path)


def valkey_server():
    return find_server("valkey")


def machine():
    with open("/proc/cpuinfo", encoding="utf-8") as file:
        models = [line.partition(":")[2].strip() for line in file if line.startswith("model name")]
    memory = os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES")
    return {"cpu": models[0] if models else platform.machine(), "cores": len(os.sched_getaffinity(0)), "kernel": platform.release(),
            "memory_bytes": memory}


def fio(uri, kind, *options):
    """Bytes a second of a run of fio on an NBD disk."""
    done = subprocess.run(["fio", "--name=measure", "--ioengine=nbd", f"--uri={uri}", f"--rw={kind}", "--output-format=json", *options],
                          capture_output=True, text=True, check=True)
    report = json.loads(done.stdout[done.stdout.index("{"):])
    return float(report["jobs"][0][kind.removeprefix("rand")]["bw_bytes"])


def first_line(*command, executable=None):
    return subprocess.run(command, executable=executable, capture_output=True, text=True, check=True).stdout.strip().splitlines()[0]


def versions():
    return {"mcomp": first_line(program("mcomp"), "--version"), "redis": first_line("redis-server", "--version", executable=redis_server())}


def today():
    return datetime.datetime.now(datetime.timezone.utc).strftime("%Y-%m-%d")


def progress(text=""):
    """One line that goes away again, on a terminal."""
    if sys.stderr.isatty():
        print(f"\r{text}\033[K", end="", file=sys.stderr, flush=True)


def print_machine(report):
    here = report["machine"]
    print(f"{report['date']}, {here['cpu']}, {here['cores']} cores, Linux {here['kernel']}")
    print(", ".join(report["versions"].values()))


def print_columns(table, to_the_right):
    """Rows of text; to_the_right: the columns that hold figures."""
    widths = [max(len(line[i]) for line in table) for i in range(len(table[0]))]
    for line in table:
        cells = [cell.rjust(width) if i in to_the_right else cell.ljust(width) for i, (cell, width) in enumerate(zip(line, widths))]
        print("  ".join(cells).rstrip())


def write_json(path, report):
    with open(path, "w", encoding="utf-8") as file:
        json.dump(report, file, indent=2)
        file.write("\n")
