# SPDX-License-Identifier: Apache-2.0
"""Programs on the host and in a container keep running while docker/production changes under them."""

import re
import subprocess
import unittest

import built
import cluster as containers
from cluster import docker, inspect, power_off
from lib.waiting import PATIENCE, wait_until
from project import Project

# Counts and runs jobs without pause, and catches no error. For each line of input, it uses every node, and reports.
PROGRAM = """
import select, sys, mcomp

with mcomp.Grid() as grid:
    counts, jobs = grid.dict("counts"), grid.jobs(sys.argv[1])
    rounds = 0
    while True:
        rounds += 1
        assert counts.add(sys.argv[1], 1) == rounds
        jobs.put(rounds)
        job = jobs.take(wait=600)
        assert job.data == rounds
        finish = grid.transaction()
        finish.done(job)
        finish.add(counts, "jobs", 1)
        finish.commit()
        if select.select([sys.stdin], [], [], 0.05)[0]:
            line = sys.stdin.readline()
            nodes = [grid.status(node).node for node in range(grid.refresh_nodes())]
            print(rounds, len(nodes), flush=True)
            if not line:
                break
"""


def find_ip_address(project: Project, service: str) -> str:
    return str(inspect(project.container(service))["NetworkSettings"]["Networks"][project.network]["IPAddress"])


class RunningPrograms(unittest.TestCase):
    programs: dict[str, subprocess.Popen[str]]

    def assert_running(self, project: Project) -> None:
        for name, program in self.programs.items():
            assert program.stdout
            print(file=program.stdin, flush=True)
            self.assertEqual(program.stdout.readline().split()[1:], [str(project.nodes)], name)

    def bring_up(self, project: Project) -> None:
        """Starts what is missing, and waits until the programs use the home process of every node."""
        project.up()
        project.mcomp("copies", "--wait", PATIENCE)
        wait_until(
            lambda: len(re.findall(r"home +primary", project.mcomp("copies"))) == project.nodes, what="failbacks"
        )
        self.assert_running(project)

    def replace_node_1(self, project: Project) -> None:
        old, old_address = project.container("node-1"), find_ip_address(project, "node-1")
        power_off(old)
        docker("rm", "--force", "--volumes", old)
        docker("volume", "rm", f"{project.name}_state-1", f"{project.name}_snapshots-1")
        # This container gets the free address.
        holder = docker("run", "--detach", "--network", project.network, containers.ENGINE.base, "sleep", "infinity")
        self.addCleanup(docker, "rm", "--force", holder.strip())
        self.assert_running(project)
        self.bring_up(project)
        self.assertNotEqual(find_ip_address(project, "node-1"), old_address)

    def test_count_is_exact_through_a_kill_a_replacement_and_growth(self) -> None:
        if not built.can_run_there():
            self.skipTest("needs a Python that runs in the base image")
        project = self.enterContext(Project("production"))
        project.up()
        self.programs = {}
        for name in ("host", "container"):
            command = [*project.python_command(PROGRAM, name == "container"), name]
            self.programs[name] = self.enterContext(
                subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
            )
        self.assert_running(project)

        power_off(project.container("node-0"))  # it has the only address that the host's program was given
        self.assert_running(project)
        self.bring_up(project)
        self.replace_node_1(project)
        project.add_nodes()
        self.bring_up(project)

        rounds = {name: int(program.communicate()[0].split()[0]) for name, program in self.programs.items()}
        for key, count in {**rounds, "jobs": sum(rounds.values())}.items():
            self.assertEqual(int(project.mcomp("dict", "get", "counts", key)), count, key)
