# SPDX-License-Identifier: Apache-2.0
"""Generates stubs from api.proto and builds the programs that use them, with each language's usual tools. All products
go below the build directory."""

import functools
import os
import pathlib
import shutil
import subprocess
import sys

from lib.grid import program

HERE = pathlib.Path(__file__).resolve().parent
TOP = HERE.parents[2]
PROTO = TOP / "proto/mcomp/api/v1/api.proto"
BUILD = pathlib.Path(program("mcomp")).parents[2] / "clients"
GRPCURL = "github.com/fullstorydev/grpcurl/cmd/grpcurl@v1.9.4"
QUICK_JVM = "-XX:TieredStopAtLevel=1"  # the optimizing compiler costs short programs more than it saves
NATIVE_ACCESS = "--enable-native-access=ALL-UNNAMED"  # gRPC's transport loads native libraries


def prepare(language, files):
    """Returns a directory with the language's example, if it has one, and these files: {destination: source}."""
    directory = BUILD / "grpc" / language
    if (example := TOP / "docs/examples/grpc" / language).is_dir():
        shutil.copytree(example, directory, dirs_exist_ok=True)
    for destination, source in files.items():
        (directory / destination).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy2(source, directory / destination)
    return directory


@functools.cache
def build_python():
    directory = prepare("python", {"api.proto": PROTO, "driver.py": HERE / "python/driver.py"})
    plugin = f"--plugin=protoc-gen-grpc_python={shutil.which('grpc_python_plugin')}"
    subprocess.run(["protoc", plugin, "--python_out=.", "--grpc_python_out=.", "api.proto"], cwd=directory, check=True)
    return {"driver": [sys.executable, directory / "driver.py"]}


@functools.cache
def build_go(name="driver"):
    path = BUILD / "grpc/go" / name
    path.parent.mkdir(parents=True, exist_ok=True)
    for command in (["./generate"], ["go", "build", "-ldflags=-s -w", "-o", path, f"./{name}"]):
        subprocess.run(["flock", BUILD / "go.lock", *command], cwd=HERE / "go", check=True)
    return {name: [path]}


def run_maven(directory: pathlib.Path) -> str:
    """Compiles a project, and returns its class path."""
    subprocess.run(
        ["mvn", "-q", "-B", "compile", "dependency:build-classpath", "-Dmdep.outputFile=target/classpath"],
        env={**os.environ, "MAVEN_OPTS": f"{os.environ.get('MAVEN_OPTS', '')} {QUICK_JVM}"},
        cwd=directory,
        check=True,
    )
    return f"{directory}/target/classes:{(directory / 'target/classpath').read_text()}"


def compile_java() -> str:
    """Compiles the example and the test programs, and returns their class path."""
    sources = {f"src/main/java/{path.name}": path for path in HERE.glob("java/*.java")}
    return run_maven(prepare("java", {"src/main/proto/api.proto": PROTO, **sources}))


@functools.cache
def build_java():
    java = ["java", QUICK_JVM, NATIVE_ACCESS, "-cp", compile_java()]
    return {name: [*java, name.title()] for name in ("driver", "example", "counter", "drain", "probe")}


@functools.cache
def build_rust():
    sources = {f"src/bin/{path.name}": path for path in HERE.glob("rust/*.rs")}
    directory = prepare("rust", {"proto/api.proto": PROTO, **sources})
    subprocess.run(
        ["cargo", "build", "-q"], cwd=directory, env={**os.environ, "CARGO_PROFILE_DEV_DEBUG": "false"}, check=True
    )
    debug = directory / "target/debug"
    return {"example": [debug / "mcomp-example"], **{name: [debug / name] for name in ("driver", "counter", "drain")}}


def find_grpcurl():
    """Returns the path of grpcurl. If it is not installed, builds it."""
    if path := shutil.which("grpcurl"):
        return pathlib.Path(path)
    subprocess.run(["go", "install", GRPCURL], env={**os.environ, "GOBIN": str(BUILD / "grpc")}, check=True)
    return BUILD / "grpc/grpcurl"
