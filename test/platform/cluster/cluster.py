# SPDX-License-Identifier: Apache-2.0
"""A grid of docker/compose.yaml for the length of a test class, under a name of its own.

    with Cluster() as cluster:
        cluster.mcomp("write", 0, stdin=b"hello")

mcomp runs in a client container of the same network. Leaving the block takes down containers, networks and volumes, whatever happened; when it was an
exception, the logs are shown first.
"""
import json
import os
import pathlib
import re
import shutil
import subprocess
import sys
import tempfile

from engine import run
from lib.waiting import PATIENCE, PATIENCE_S, wait_until

TOP = os.path.abspath(os.path.join(os.path.dirname(__file__), "..", "..", ".."))
NODES = 3
MIB = 1 << 20
GIB = 1 << 30
K = 8 * MIB
ENGINE = None  # an engine.Engine, set by run
LIVE = []

SERVERS = [f"mcompd-{i}" for i in range(NODES)]
SNAPDS = [f"snapd-{i}" for i in range(NODES)]
HOLDERS = [f"memory-{i}" for i in range(NODES)]
SECONDS = [f"second-{i}" for i in range(NODES)]  # of compose.copies.yaml


def docker(*arguments, check=True, **options):
    """What docker printed."""
    return run("docker", *arguments, check=check, **options).stdout.strip()


def inspect(container):
    return json.loads(docker("inspect", container))[0]


def power_off(*containers):
    """Freeze the containers together, and kill them one by one: dockerd 20.10 can deadlock if several leave a network at once."""
    if containers:
        docker("pause", *containers, check=False)
    for container in containers:
        docker("kill", container, check=False)  # it may have exited


def config_text(grid, k=K, nodes=NODES, options="", twofold=False, added=0):
    """Text of a mcomp.cfg for the services of compose.yaml; twofold: with those of compose.copies.yaml."""
    lines = [f'grid = "{grid}"', f'segment_size = "{k}"', f"nodes = {nodes}", "trusted_network = true",
             *(["copies = 2", 'journal = "always"'] if twofold else [])]
    for i in range(nodes + added):
        others = f'second_address = "second-{i}:7100" second_snapshot_address = "second-snapd-{i}:7200" ' if twofold else ""
        lines.append(f'{"node" if i < nodes else "added_node"} {i} {{ address = "mcompd-{i}:7100" snapshot_address = "snapd-{i}:7200" {others}}}')
    lines.append(f'snapshot {{ interval = 0 directory = "/var/lib/mcomp/snapshots" takeover = "1s" {options} }}')
    return "\n".join(lines) + "\n"


def take_down_what_is_left():
    """After an interruption, which keeps the tests from doing it themselves."""
    for cluster in list(LIVE):
        cluster.__exit__(None)


class Cluster:
    count = 0

    def __init__(self, files=("compose.yaml",)):
        self.secure = "compose.security.yaml" in files
        self.twofold = "compose.copies.yaml" in files
        Cluster.count += 1
        self.name = f"mcomp-test-{os.getpid()}-{Cluster.count}"
        self.files = [*(os.path.join(TOP, "docker", name) for name in files), os.path.join(TOP, "test", "platform", "cluster", "quick.yaml")]
        self.folder = tempfile.TemporaryDirectory(prefix="mcomp-cluster-")  # pylint: disable=consider-using-with
        self.config = os.path.join(self.folder.name, "mcomp.cfg")
        self.added = 0
        self.mounted = self.config if self.secure or self.twofold else self.folder.name  # the folder, as by default, unless it holds keys
        self.environment = dict(os.environ, COMPOSE_FILE=":".join(self.files), COMPOSE_PROJECT_NAME=self.name, MCOMP_IMAGE=ENGINE.image,
                                MCOMP_BASE=ENGINE.base, MCOMP_CONFIG_FILE=self.mounted, MCOMP_MEMORY="192m" if self.twofold else "64m",
                                MCOMP_TLS_FOLDER=os.path.join(self.folder.name, "tls"), COMPOSE_HTTP_TIMEOUT=str(PATIENCE_S),
                                **{f"MCOMP_{name}_{i}": "0" for name in ("PORT", "SECOND_PORT") for i in range(NODES)})
        self.network = f"{self.name}_default"
        self.client = f"{self.name}-client"
        self.others = []

    def __enter__(self):
        LIVE.append(self)
        os.chmod(self.folder.name, 0o755)
        self.write_config()
        try:
            if self.secure:
                self.cert("init", "node --owner 7100", "admin root --owner 7100", "user bo --owner 7100")
            self.up()
        except BaseException:
            self.__exit__(*sys.exc_info())
            raise
        return self

    def __exit__(self, kind, *_):
        if kind is not None:
            print(self.compose("logs", "--no-color", "--tail", "40", check=False), file=sys.stderr)
        self.take_down()
        if self.secure:
            self.as_root("rm", "-r", "/etc/mcomp/tls", check=False)
        self.folder.cleanup()
        LIVE.remove(self)

    def write_config(self, options="", more=""):
        """The file is mounted by its inode: it is written anew in place."""
        with open(self.config, "w", encoding="utf-8") as file:
            file.write(config_text(self.name, options=options, twofold=self.twofold, added=self.added) + ("security { }\n" if self.secure else "") + more)
        os.chmod(self.config, 0o644)

    def add_node(self):
        """Prepares the next node as the manual says: its section in mcomp.cfg, and copies of the Compose files of node 3. up() starts it."""
        node = NODES + self.added
        self.added += 1
        if self.mounted != self.config:
            os.unlink(self.config)  # as an editor that replaces the file
        self.write_config()
        if self.secure:
            self.cert(f"node {node} --owner 7100")
        for kind in ["", *[".copies"] * self.twofold, *[".security"] * self.secure, *[".copies.security"] * (self.twofold and self.secure)]:
            self.files.append(os.path.join(self.folder.name, f"compose.node-{node}{kind}.yaml"))
            template = pathlib.Path(TOP, "docker", f"compose.node-3{kind}.yaml").read_text(encoding="utf-8")
            pathlib.Path(self.files[-1]).write_text(template.replace("3", str(node)), encoding="utf-8")
        self.environment |= {"COMPOSE_FILE": ":".join(self.files), f"MCOMP_PORT_{node}": "0", f"MCOMP_SECOND_PORT_{node}": "0"}

    def as_root(self, *command, check=True):
        """In a container that may change the files beside mcomp.cfg."""
        return docker("run", "--rm", "--network", "none", "--user", "0", "--volume", f"{self.folder.name}:/etc/mcomp", ENGINE.image, *command, check=check)

    def cert(self, *actions):
        self.as_root("sh", "-ec", "\n".join(f"mcomp cert {action}" for action in actions))

    # ---- the grid

    def compose(self, *arguments, check=True):
        return run(*ENGINE.compose, *arguments, check=check, env=self.environment).stdout

    def up(self, *services):
        """Start what does not run, replace what is not as it should be, and wait until all are healthy."""
        self.compose("up", "--detach", "--no-build", *(["--no-deps", *services] if services else []))
        self.wait_healthy(*services)
        self.start_client()

    def down(self, volumes=False):
        docker("rm", "--force", "--volumes", self.client, *self.others, check=False)
        self.others = []
        self.compose("down", "--timeout", "1", *(["--volumes"] if volumes else []))

    def kill_all(self):
        power_off(*docker("ps", "--quiet", "--filter", f"label=com.docker.compose.project={self.name}").split())

    def take_down(self):
        try:
            self.kill_all()
            self.down(volumes=True)
        except RuntimeError as error:
            print(error, file=sys.stderr)
        mine = f"label=com.docker.compose.project={self.name}"
        for kind, listing, removing in (("container", ("ps", "--all"), ("rm", "--force", "--volumes")), ("network", ("network", "ls"), ("network", "rm")),
                                        ("volume", ("volume", "ls"), ("volume", "rm"))):
            left = docker(*listing, "--quiet", "--filter", mine, check=False).split()
            if left:
                print(f"{kind}s were left and are removed: {left}", file=sys.stderr)
                docker(*removing, *left, check=False)

    def container(self, service):
        """Id of the service's container, running or not."""
        found = docker("ps", "--all", "--quiet", "--no-trunc", "--filter", f"label=com.docker.compose.project={self.name}", "--filter",
                       f"label=com.docker.compose.service={service}", "--filter", "label=com.docker.compose.oneoff=False").split()
        if len(found) != 1:
            raise AssertionError(f"{service} has {len(found)} containers")
        return found[0]

    def state(self, service):
        return inspect(self.container(service))["State"]

    def healthy(self):
        """The services that are, with one question: each starts a process."""
        return set(docker("ps", "--filter", f"label=com.docker.compose.project={self.name}", "--filter", "label=com.docker.compose.oneoff=False",
                          "--filter", "health=healthy", "--format", '{{.Label "com.docker.compose.service"}}').split())

    def is_healthy(self, service):
        return service in self.healthy()

    def wait_healthy(self, *services):
        wanted = set(services or SERVERS + SNAPDS + (SECONDS if self.twofold else [])) - set(HOLDERS)
        wait_until(lambda: wanted <= self.healthy(), what=f"health of {', '.join(sorted(wanted))}")

    def address(self, service):
        return inspect(self.container(service))["NetworkSettings"]["Networks"][self.network]["IPAddress"]

    def port(self, node):
        """Where the machine finds a node on loopback; 0 while it has none."""
        bindings = (inspect(self.container(f"mcompd-{node}"))["NetworkSettings"]["Ports"] or {}).get("7100/tcp") or []
        return int(bindings[0]["HostPort"]) if bindings else 0

    def disconnect(self, service):
        docker("network", "disconnect", self.network, self.container(service))

    def connect(self, service, check=True):
        docker("network", "connect", "--alias", service, self.network, self.container(service), check=check)

    def log(self, service):
        return docker("logs", self.container(service))

    # ---- the client

    def start_client(self):
        if docker("ps", "--quiet", "--filter", f"name=^{self.client}$"):
            return
        docker("rm", "--force", "--volumes", self.client, check=False)
        self.compose("run", "--detach", "--name", self.client, "cli", "sleep", "infinity")

    def mcomp_command(self, *arguments):
        patience = [] if "--timeout" in arguments else ["--timeout", PATIENCE]
        return ["docker", "exec", "--interactive", self.client, "mcomp", *patience, *[str(a) for a in arguments]]

    def mcomp(self, *arguments, stdin=b"", check=True):
        """mcomp in the client's container, patient unless the arguments have a --timeout. Returns the finished process, with its output as bytes."""
        done = subprocess.run(self.mcomp_command(*arguments), input=stdin, capture_output=True, timeout=2 * PATIENCE_S, check=False)
        if check and done.returncode != 0:
            raise AssertionError(f"mcomp {arguments} ended with {done.returncode}: {done.stderr.decode('utf-8', 'replace')}")
        return done

    def start_mcomp(self, *arguments):
        """The same, not waited for; with pipes."""
        return subprocess.Popen(self.mcomp_command(*arguments), stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE)

    def read(self, address, length):
        return self.mcomp("read", "--raw", address, length).stdout

    def write(self, address, data):
        self.mcomp("write", address, stdin=data)

    def status(self):
        return json.loads(self.mcomp("status", "--json").stdout)

    def snapshot_status(self, *arguments):
        done = self.mcomp("snapshot", "status", "--json", *arguments, "--timeout", "5s", check=False)
        return json.loads(done.stdout) if done.returncode == 0 else {}

    def snapshot(self):
        """Take a snapshot, again while rounds fail: after a change the processes have to find each other first. Returns its path in the client."""
        done = wait_until(lambda: (result := self.mcomp("snapshot", "now", "--timeout", "30s", check=False)).returncode == 0 and result,
                          what="a snapshot that succeeds")
        name = done.stdout.decode().split(":")[0]
        return f"/snapshots/{int(done.stdout.decode().rpartition('of node ')[2].rstrip(')' + chr(10)))}/{name}"

    def snapshot_files(self):
        """Names of all that is in the snapshot folders; a snapshot and its copies on other nodes have one name."""
        return {os.path.basename(path) for path in docker("exec", self.client, "find", "/snapshots", "-type", "f").split()}


class ShippedCluster(Cluster):
    """The production setup in a copy of docker/, with its own copies.cfg, mounts and sizes. Only the image and the ports are overridden."""
    SEGMENT = 64 * MIB

    def __init__(self):
        super().__init__(("compose.yaml", "compose.copies.yaml"))
        shutil.copytree(os.path.join(TOP, "docker"), self.folder.name, dirs_exist_ok=True)
        self.files = []
        self.use("compose.yaml", "compose.copies.yaml")
        self.config = os.path.join(self.folder.name, "copies.cfg")
        for name in ("MCOMP_CONFIG_FILE", "MCOMP_MEMORY", "MCOMP_TLS_FOLDER"):
            del self.environment[name]

    def use(self, *names):
        self.files += [os.path.join(self.folder.name, name) for name in names]
        self.environment["COMPOSE_FILE"] = ":".join(self.files)

    def write_config(self, options="", more=""):
        """Replace the file as an editor does, and enable the sample of an added node once there is one."""
        text = pathlib.Path(self.config).read_text(encoding="utf-8")
        edited = pathlib.Path(self.config + ".new")
        edited.write_text(re.sub(r"^# (?=added_node)", "", text, count=self.added, flags=re.M) if self.added else text, encoding="utf-8")
        edited.chmod(0o644)
        edited.replace(self.config)

    def add_node(self):
        self.added = 1
        self.write_config()
        self.use("compose.node-3.yaml", "compose.node-3.copies.yaml")
        self.environment |= {"MCOMP_PORT_3": "0", "MCOMP_SECOND_PORT_3": "0"}
