# SPDX-License-Identifier: Apache-2.0
"""A container engine for the length of the tests, with the images that they need: the engine that runs, or one of our own.

Ours lives in name spaces of its own, together with the tests: processes, mounts, network, /dev/shm and the disk of the engine are gone when the program
that started them is, however it ended, and nothing else on the machine notices. It works in a bare chroot, too: what such a place lacks (control groups, a
root that is a mount point) is made in there.
"""
import os
import shutil
import subprocess
import sys
import tempfile
import time

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", ".."))
import built  # noqa: E402
from lib import network  # noqa: E402
from lib.waiting import PATIENCE_S, wait_until  # noqa: E402

BASE = "debian:bookworm-slim"
BASE_ARCHIVE = os.path.join(os.environ.get("XDG_CACHE_HOME") or os.path.expanduser("~/.cache"), "mcomp-test", "bookworm.tar")  # if BASE cannot be pulled
BASE_ARCHIVE_MAX_AGE_S = 7 * 86400
LOCAL_CAS = "/usr/local/share/ca-certificates"  # the image's build downloads its compiler, perhaps through a proxy for TLS
OF = "MCOMP_CLUSTER_OF"  # in the environment: "release" for an image with the programs of that build, instead of compiling in the image
INSIDE = "MCOMP_TEST_ENGINE"  # in the environment of a program that is in these name spaces: the folder of its engine
POOL, NAME_SERVER = "10.231.0.0/16", "10.231.255.254"
NOBODY_PULLS_S = 60
MEMORY_MIN_KIB = 5 << 20
START = time.monotonic()

# $1: the folder of the engine, empty; then what is to run in there. Images go to a tmpfs if there is enough memory. Volumes stay on the disk,
# because a journal refuses a tmpfs.
PREPARE = r"""
set -eu
folder=$1; shift
mkdir "$folder/data" "$folder/volumes"
if [ "$(awk '$1 == "MemAvailable:" { print $2 }' /proc/meminfo)" -ge """ + str(MEMORY_MIN_KIB) + r""" ]; then
    mount -t tmpfs -o mode=711 engine "$folder/data"
else
    mount --bind "$folder/data" "$folder/data" # or dockerd does so, and hides the mount below
fi
mkdir "$folder/data/volumes"
mount --bind "$folder/volumes" "$folder/data/volumes"
mount -t tmpfs -o mode=1777,nosuid,nodev shm /dev/shm
mountpoint -q /sys || mount -t sysfs sysfs /sys
if ! grep -Eq ' - cgroup2? ' /proc/self/mountinfo; then
    if awk 'NR > 1 && $2 != 0 { found = 1 } END { exit !found }' /proc/cgroups; then
        mount -t tmpfs -o mode=755 cgroup /sys/fs/cgroup
        for controller in $(awk 'NR > 1 && $2 != 0 { print $1 }' /proc/cgroups); do
            mkdir "/sys/fs/cgroup/$controller"
            mount -t cgroup -o "$controller" cgroup "/sys/fs/cgroup/$controller"
        done
    else
        mount -t cgroup2 cgroup2 /sys/fs/cgroup
    fi
fi
if awk '$5 == "/" { found = 1 } END { exit !found }' /proc/self/mountinfo; then
    exec "$@"
fi
mkdir "$folder/root"
mount --rbind / "$folder/root"
exec chroot "$folder/root" "$@"
"""
# As the real one: dpkg need not wait for the disk, and leaves out what nobody reads in a container.
BASE_FILES = {
    "etc/dpkg/dpkg.cfg.d/docker-apt-speedup": "force-unsafe-io\n",
    "etc/dpkg/dpkg.cfg.d/docker": "".join(f"path-exclude /usr/share/{name}/*\n" for name in ("doc", "info", "locale", "man")),
    "etc/apt/apt.conf.d/docker-no-languages": 'Acquire::Languages "none";\n',
    "usr/sbin/policy-rc.d": "#!/bin/sh\nexit 101\n",
}


class Missing(Exception):
    """Containers cannot be had here; the text says what is missing."""


def say(text):
    print(f"cluster: {time.monotonic() - START:4.0f} s: {text}", flush=True)


def run(*command, check=True, timeout=None, **options):
    """Run to the end; output as text. check: what it said is in the error."""
    done = subprocess.run(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, errors="replace", timeout=timeout,
                          check=False, **options)
    if check and done.returncode != 0:
        raise RuntimeError(f"{' '.join(command)} ended with {done.returncode}:\n{done.stdout[-8000:]}")
    return done


def refusal():
    """None if an engine answers, else what the client says."""
    try:
        done = run("docker", "version", "--format", "{{.Server.Version}}", check=False, timeout=PATIENCE_S)
    except subprocess.TimeoutExpired:
        return "docker version: no answer"
    return None if done.returncode == 0 else done.stdout.strip().rpartition("\n")[2]


def compose_command():
    """compose v2, or its predecessor."""
    if run("docker", "compose", "version", check=False).returncode == 0:
        return ["docker", "compose"]
    if shutil.which("docker-compose"):
        return ["docker-compose"]
    raise Missing("compose: apt-get install docker-compose")


class Engine:
    """with Engine(top) as engine: the engine that answers, with image, next_image (the same but for a label) and base, an image of Debian 12.
    online: what stands before a command that needs the world outside."""
    online = ()

    def __init__(self, top):
        self.top = top
        self.base = BASE
        self.image = f"mcomp-test:{os.getpid()}"
        self.next_image = f"{self.image}-next"
        self.made = []
        self.compose = compose_command()

    def __enter__(self):
        try:
            self._find_base()
            with tempfile.TemporaryDirectory(prefix="mcomp-image-") as folder:
                sources = self.top, os.path.join(self.top, "docker", "Dockerfile")
                if os.environ.get(OF) == "release" and built.can_run_there():
                    say("taking the programs of the release build")
                    sources = folder, built.make_context(self.top, folder)
                say("building the image")
                self._build(self.image, "first", *sources)
                self._build(self.next_image, "next", *sources)
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_):
        for image in reversed(self.made):
            run("docker", "rmi", "--force", image, check=False)

    def disk_space(self):
        """Return the bytes that are free for journals in a new volume: 0 if volumes are in memory."""
        kind, blocks, size = run("docker", "run", "--rm", "--network", "none", "--volume", "/volume", self.base,
                                 "stat", "--file-system", "--format", "%T %a %S", "/volume").stdout.split()[-3:]
        return 0 if kind in ("tmpfs", "ramfs") else int(blocks) * int(size)

    def _find_base(self):
        if run("docker", "image", "inspect", BASE, check=False).returncode == 0:
            return
        say(f"pulling {BASE}")
        try:
            if run("docker", "pull", "--quiet", BASE, check=False, timeout=NOBODY_PULLS_S).returncode == 0:
                self.made.append(BASE)
                return
        except subprocess.TimeoutExpired:
            pass
        if os.geteuid() != 0 or not shutil.which("debootstrap"):
            raise Missing(f"{BASE}, which cannot be pulled, or root and debootstrap to make one: apt-get install debootstrap")
        say("it cannot be pulled; using one from debootstrap")
        self.base = f"mcomp-test-base:{os.getpid()}"
        if not os.path.exists(BASE_ARCHIVE) or time.time() - os.path.getmtime(BASE_ARCHIVE) > BASE_ARCHIVE_MAX_AGE_S:
            self._make_base()
        run("docker", "import", BASE_ARCHIVE, self.base)
        self.made.append(self.base)

    def _make_base(self):
        folder = os.path.join(f"{os.environ[INSIDE]}/data" if INSIDE in os.environ else "/var/tmp", f"mcomp-base-{os.getpid()}")
        try:
            done = run("debootstrap", "--variant=minbase", "bookworm", folder, check=False)
            if done.returncode != 0:
                raise Missing(f"{BASE}: debootstrap ended with {done.returncode}:\n{done.stdout[-2000:]}")
            for name, text in BASE_FILES.items():
                with open(os.path.join(folder, name), "w", encoding="utf-8") as file:
                    file.write(text)
                os.chmod(file.name, 0o755 if "sbin" in name else 0o644)
            if os.path.isdir(LOCAL_CAS):
                shutil.copytree(LOCAL_CAS, folder + LOCAL_CAS)
            left_out = ("./var/cache/apt/archives/*.deb", "./var/lib/apt/lists/*", "./proc/*", "./sys/*", "./dev/*", "./usr/share/doc/*", "./usr/share/info/*",
                        "./usr/share/locale/*", "./usr/share/man/*")
            os.makedirs(os.path.dirname(BASE_ARCHIVE), exist_ok=True)
            with tempfile.TemporaryDirectory(dir=os.path.dirname(BASE_ARCHIVE)) as temporary:
                run("tar", "-C", folder, *(f"--exclude={name}" for name in left_out), "-cf", f"{temporary}/base.tar", ".")
                os.replace(f"{temporary}/base.tar", BASE_ARCHIVE)
        finally:
            shutil.rmtree(folder, ignore_errors=True)

    def _build(self, tag, revision, context, recipe):
        """The image of docker/Dockerfile, or one with the same programs."""
        arguments = {"BASE": self.base, "REVISION": revision}
        arguments.update((name, os.environ[name]) for name in ("http_proxy", "https_proxy") if os.environ.get(name))
        given = [word for name, value in arguments.items() for word in ("--build-arg", f"{name}={value}")]
        with_buildkit = run("docker", "buildx", "version", check=False).returncode == 0
        run("docker", "build", "--tag", tag, "--file", recipe, *self._build_network(), *given, context,
            env=dict(os.environ, DOCKER_BUILDKIT="1" if with_buildkit else "0"))
        self.made.append(tag)

    def _build_network(self):
        return []


class OwnEngine(Engine):
    """In the name spaces of run_apart(). Images are made in the machine's network, which our engine leaves as it is; then tests and engine get another."""

    def __init__(self, top):
        super().__init__(top)
        self.folder = os.environ[INSIDE]
        self.process = None
        os.environ["DOCKER_HOST"] = f"unix://{self.folder}/socket"
        for name in ("DOCKER_CONTEXT", "DOCKER_TLS_VERIFY"):
            os.environ.pop(name, None)

    def __enter__(self):
        self._start("--iptables=false", "--ip-forward=false")
        super().__enter__()
        self._stop()
        self.online = ("nsenter", f"--net=/proc/{os.getpid()}/fd/{os.open('/proc/self/ns/net', os.O_RDONLY)}")
        why = network.enter()
        if why:
            raise Missing(why)
        # Whoever asks for a name that is no service's gets an answer at once: nobody is there.
        network.ip("addr", "add", f"{NAME_SERVER}/32", "dev", "lo")
        self._start("--default-address-pool", f"base={POOL},size=24", "--dns", NAME_SERVER)
        self._raise_cpu_share()
        return self

    def _raise_cpu_share(self):
        """By default, all containers together get as much CPU time as one other test, and miss their time limits on a busy machine."""
        for root, name, default in (("/sys/fs/cgroup/cpu", "cpu.shares", 1024), ("/sys/fs/cgroup", "cpu.weight", 100)):
            path = f"{root}/{self._control_group()}/{name}"
            if os.path.exists(path):
                with open(path, "w", encoding="ascii") as file:
                    file.write(str(8 * default))

    def __exit__(self, *_):
        self._stop()
        for folder, _, _ in os.walk("/sys/fs/cgroup", topdown=False):
            if f"/{self._control_group()}" in folder:
                os.rmdir(folder)

    def _build_network(self):
        return ["--network", "host"]

    def _control_group(self):
        return os.path.basename(self.folder)

    def _start(self, *options):
        command = ["dockerd", "--host", os.environ["DOCKER_HOST"], "--data-root", f"{self.folder}/data", "--exec-root", f"{self.folder}/exec", "--pidfile",
                   f"{self.folder}/pid", "--bridge", "none", "--cgroup-parent", f"/{self._control_group()}", "--exec-opt", "native.cgroupdriver=cgroupfs",
                   "--log-level", "warn", *options]
        with open(f"{self.folder}/log", "ab") as log:
            # pylint: disable-next=consider-using-with
            self.process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True)
        wait_until(lambda: self.process.poll() is not None or not refusal(), what="an engine that answers")
        if self.process.poll() is not None:
            with open(f"{self.folder}/log", encoding="utf-8", errors="replace") as file:
                raise Missing(f"an engine: dockerd ended with {self.process.returncode}:\n{''.join(file.readlines()[-15:])}")

    def _stop(self):
        """What does not end in time ends with its name space."""
        self.process.terminate()
        try:
            self.process.wait(PATIENCE_S)
        except subprocess.TimeoutExpired:
            say("the engine does not end")


def run_apart(why, *command):
    """Run a program in the name spaces, with INSIDE in its environment, and return its exit status. why: why no engine answers."""
    if os.geteuid() != 0:
        raise Missing(f"an engine that answers ({why}), or root to start one")
    for program in ("dockerd", "iptables", "unshare"):
        if not shutil.which(program):
            raise Missing(f"{program}, since no engine answers ({why}): apt-get install docker.io iptables")
    apart = ["unshare", "--mount", "--propagation", "private", "--pid", "--fork", "--kill-child"]
    probe = run(*apart, "--mount-proc", "true", check=False)
    if probe.returncode != 0:
        raise Missing(f"an engine that answers ({why}), or leave to make name spaces for one: {probe.stdout}")
    say("no engine answers; starting one")
    folder = f"/var/tmp/mcomp-engine-{os.getpid()}"
    os.mkdir(folder, 0o711)
    try:
        # Dies with this process, and all that is in there with it.
        return subprocess.call(["setpriv", "--pdeathsig", "KILL", *apart, "--mount-proc", "bash", "-c", PREPARE, "prepare", folder, *command],
                               env=dict(os.environ, **{INSIDE: folder}), stdin=subprocess.DEVNULL)
    finally:
        wait_until(lambda: shutil.rmtree(folder, ignore_errors=True) or not os.path.exists(folder), what=f"removal of {folder}")
