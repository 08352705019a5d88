#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""What people do with a disk, done to the grid: fio with checksums, file systems, copies of images."""
import os
import shutil
import subprocess
import tempfile
import unittest

from lib import case
from lib.grid import Grid, Port, program
from lib.nbd import PLUGIN, Nbdkit, missing
from lib.snapshots import directory, take
from lib.waiting import PATIENCE, PATIENCE_S, wait_for_end, wait_until

K = 4100 * 1024  # 60 KiB do not divide it, so that blocks of fio lie on two nodes
BLOCK = 60 * 1024


def needs(*tools):
    """Skip the test, and say so, where one is missing."""
    path = os.environ["PATH"] + ":/usr/sbin:/sbin"
    reason = missing() or next((f"{tool} is missing: scripts/install-deps clients" for tool in tools if not shutil.which(tool, path=path)), None)
    return unittest.skipIf(reason, reason)


def run(*command):
    done = subprocess.run([str(word) for word in command], capture_output=True, text=True, timeout=2 * PATIENCE_S, check=False,
                          env=dict(os.environ, PATH=os.environ["PATH"] + ":/usr/sbin:/sbin"))
    if done.returncode != 0:
        raise AssertionError(f"{command} ended with {done.returncode}:\n{done.stdout}{done.stderr}")
    return done.stdout


class Tools(unittest.TestCase):
    def setUp(self):
        grid = Grid(nodes=3, segment_size=K)
        self.grid = self.enterContext(grid)
        self.nbdkit = self.enterContext(Nbdkit(PLUGIN, grid.config, f"timeout={PATIENCE}"))
        self.uri = self.nbdkit.uri
        self.directory = self.enterContext(tempfile.TemporaryDirectory(prefix="mcomp-disk-"))

    def path(self, name):
        return os.path.join(self.directory, name)

    @needs("fio")
    def test_fio_finds_what_it_wrote(self):
        common = ("--ioengine=nbd", f"--uri={self.uri}", "--verify=crc32c", "--verify_fatal=1", "--verify_state_save=0", "--iodepth=16",
                  f"--size={3 * K // BLOCK * BLOCK}")
        run("fio", "--name=long", "--rw=randwrite", f"--bs={BLOCK}", *common)
        run("fio", "--name=mixed", "--rw=randrw", "--bsrange=512-128k", "--bs_unaligned=1", *common)
        run("fio", "--name=parts", "--rw=write", "--bs=4k", *common[:-1], "--numjobs=3", f"--size={K}", f"--offset_increment={K}")

    @needs("mkfs.ext4", "e2fsck", "debugfs", "nbdcopy")
    def test_file_system_comes_back_from_the_grid(self):
        image, back, files = self.path("image"), self.path("back"), self.path("files")
        os.mkdir(files)
        content = os.urandom(5 << 20)
        with open(os.path.join(files, "random"), "wb") as file:
            file.write(content)
        with open(image, "wb") as file:
            file.truncate(3 * K)
        run("mkfs.ext4", "-q", "-d", files, image)
        run("nbdcopy", image, self.uri)
        run("nbdcopy", self.uri, back)
        run("e2fsck", "-f", "-n", back)
        run("debugfs", "-R", f"dump /random {self.path('found')}", back)
        with open(self.path("found"), "rb") as file:
            self.assertEqual(file.read(), content)

    @needs("mkfs.ext4", "e2fsck", "debugfs", "nbdfuse")
    def test_file_system_is_made_on_the_grid(self):
        mount, log = self.path("mount"), self.path("nbdfuse.log")
        os.mkdir(mount)
        disk = os.path.join(mount, "nbd")
        with open(log, "wb") as file:
            fuse = subprocess.Popen(["nbdfuse", mount, self.uri], stdin=subprocess.DEVNULL, stdout=file, stderr=file)
        try:
            wait_until(lambda: os.path.exists(disk) or fuse.poll() is not None, what="nbdfuse")
            if fuse.poll() is not None:
                with open(log, encoding="utf-8") as file:
                    self.skipTest(f"this machine lets nobody mount with FUSE: {file.read().strip()}")
            with open(self.path("source"), "wb") as file:
                file.write(os.urandom(3 << 20))
            run("mkfs.ext4", "-q", "-F", disk)
            run("debugfs", "-w", "-R", f"write {self.path('source')} copy", disk)
            run("e2fsck", "-f", "-n", disk)
            run("debugfs", "-R", f"dump /copy {self.path('found')}", disk)
            run("cmp", self.path("source"), self.path("found"))
        finally:
            if fuse.poll() is None:
                subprocess.run(["fusermount3", "-u", mount] if shutil.which("fusermount3") else ["umount", mount], check=False)
                wait_for_end(fuse)

    @needs("qemu-img", "qemu-io")
    def test_qemu_copies_and_changes_an_image(self):
        image = self.path("image")
        with open(image, "wb") as file:
            file.write(os.urandom(K + 4096))
            file.truncate(3 * K)
        run("qemu-img", "convert", "-n", "-W", "-m", "8", "-f", "raw", "-O", "raw", image, self.uri)
        self.assertIn("identical", run("qemu-img", "compare", "-f", "raw", "-F", "raw", image, self.uri))
        changes = ("-c", f"write -P 7 {K - 1000} 3000", "-c", f"write -z {K + 500} 700", "-c", f"discard {2 * K - 4096} 8192", "-c", "flush")
        for target in (self.uri, image):
            run("qemu-io", "-f", "raw", *changes, target)
        self.assertIn("identical", run("qemu-img", "compare", "-f", "raw", "-F", "raw", image, self.uri))

    @needs("mkfs.ext4", "e2fsck", "nbdcopy", "qemu-io")
    def test_a_snapshot_has_the_file_system_of_its_time(self):
        image, back, config = self.path("image"), self.path("back"), self.path("past.cfg")
        port = Port()
        self.addCleanup(port.close)
        with Grid(segment_size=K, snapd=True) as grid, Nbdkit(PLUGIN, grid.config, f"timeout={PATIENCE}") as nbdkit:
            with open(image, "wb") as file:
                file.truncate(K)
            run("mkfs.ext4", "-q", image)
            run("nbdcopy", image, nbdkit.uri)
            snapshot = os.path.join(directory(grid), take(grid)["take_snapshot"]["file"])
            run("qemu-io", "-f", "raw", "-c", f"discard 0 {K}", nbdkit.uri)
            served = subprocess.Popen([program("mcomp"), "serve", snapshot, "-l", f"127.0.0.1:{port.number}", "-w", config], stdout=subprocess.DEVNULL)
            try:
                wait_until(lambda: os.path.exists(config) and os.path.getsize(config) or served.poll() is not None, what="mcomp serve")
                with Nbdkit("-r", PLUGIN, config) as past:
                    run("nbdcopy", past.uri, back)
            finally:
                served.terminate()
                wait_for_end(served)
        run("e2fsck", "-f", "-n", back)
        run("cmp", image, back)


if __name__ == "__main__":
    case.main()
