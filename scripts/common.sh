# SPDX-License-Identifier: Apache-2.0
# What the scripts share; sourced by them, never run. The caller has set `name` and stands in the project's top folder.

say() { printf '%s: %s\n' "$name" "$*"; }
die() { printf '%s: FAILED: %s\n' "$name" "$*" >&2; exit 1; }

is_root() { [ "$(id -u)" = 0 ]; }

# Processes are watched through /proc. A bare chroot has none until somebody mounts it.
need_proc() {
    [ -r /proc/self/stat ] && return 0
    if is_root && mount -t proc proc /proc 2>/dev/null; then
        say "mounted /proc, which was missing"
        return 0
    fi
    die "/proc is missing. Mount it first: mount -t proc proc /proc"
}

# Tests of what is shown on a terminal need pseudo-terminals; without them they are skipped. A bare chroot has none until somebody mounts them.
want_terminals() {
    [ -c /dev/pts/ptmx ] && return 0
    if is_root && [ -d /dev/pts ] && mount -t devpts -o ptmxmode=0666,gid=5 devpts /dev/pts 2>/dev/null; then
        say "mounted /dev/pts, which was missing"
    fi
}

# MiB that are free in /dev/shm
free_shared_memory() {
    echo $(($(df -Pk /dev/shm | awk 'NR == 2 { print $4 }') / 1024))
}

# need_shared_memory MIB: segments are POSIX shared memory, so /dev/shm must be there and hold them. In a chroot it may be a plain directory,
# which works at the speed of its disk. Some tests check how tmpfs behaves, so root mounts one on such a directory if it is empty.
need_shared_memory() {
    local need_mib=$1 free_mib
    if [ ! -d /dev/shm ]; then
        is_root || die "/dev/shm is missing. As root: mkdir -m 1777 /dev/shm && mount -t tmpfs tmpfs /dev/shm"
        mkdir -m 1777 /dev/shm || die "cannot make /dev/shm"
    fi
    if is_root && [ "$(stat -f -c %T /dev/shm)" != tmpfs ] && [ -z "$(ls -A /dev/shm)" ]; then
        mount -t tmpfs -o mode=1777,nosuid,nodev tmpfs /dev/shm 2>/dev/null && say "mounted a tmpfs on /dev/shm, which had none"
    fi
    [ -w /dev/shm ] || die "/dev/shm cannot be written to. As root: chmod 1777 /dev/shm"
    free_mib=$(free_shared_memory)
    [ "$free_mib" -ge "$need_mib" ] || die "/dev/shm has $free_mib MiB free and $need_mib MiB are needed. Make it larger:
    mount -o remount,size=$((need_mib + 512))M /dev/shm        (in a container: docker run --shm-size=$((need_mib + 512))m …)"
}

# ---- the machine's size ----

# smallest NUMBER...: prints the smallest number, but at least 1.
smallest() {
    local number result=$1
    for number; do result=$((number < result ? number : result)); done
    echo $((result > 1 ? result : 1))
}

# read_cgroups CONTROLLER FILE...: prints the files' contents, with one line for this process's cgroup and one for each ancestor.
# CONTROLLER is empty for cgroup v2.
read_cgroups() {
    local controller=$1 path
    shift
    path=$(awk -F : -v name=",$controller," 'index("," $2 ",", name) { sub(/^[^\/]*/, ""); print }' /proc/self/cgroup)/
    while [ -n "$path" ]; do
        path=${path%/*}
        (cd "/sys/fs/cgroup/$controller$path" && paste "$@")
    done
} 2>/dev/null

# Prints the number of cores, or the CPU quota if that is lower.
usable_cores() {
    { read_cgroups "" cpu.max; read_cgroups cpu cpu.cfs_quota_us cpu.cfs_period_us; } |
        awk -v cores="$(nproc)" '/^[0-9]/ && $1 / $2 < cores { cores = int(($1 + $2 - 1) / $2) } END { print cores }'
}

# Prints the available memory in MiB, or the memory limit if that is lower. Assumes 2 GiB if /proc is missing.
usable_memory() {
    local kib
    kib=$(awk '$1 == "MemAvailable:" { print $2 }' /proc/meminfo 2>/dev/null)
    { read_cgroups "" memory.max; read_cgroups "" memory.high; read_cgroups memory memory.limit_in_bytes; } |
        awk -v kib="${kib:-2097152}" '/^[0-9]/ && $1 / 1024 < kib { kib = $1 / 1024 } END { print int(kib / 1024) }'
}

count_build_jobs() { smallest $(($(usable_cores) + 1)) $(($(usable_memory) / 256)); }

# Most tests wait for other processes, so several can share a core. Nearly all need less than 256 MiB of shared memory, and 512 MiB in all.
# They all share one disk, hence the upper limit.
count_test_jobs() { smallest $((4 * $(usable_cores))) $(($(free_shared_memory) / 256)) $(($(usable_memory) / 512)) 32; }

# ---- tools ----

gcc_version=16
cmake_version=4.4
conda_prefix=$PWD/build/conda
tools_prefix=$PWD/build/tools
python_prefix=$PWD/build/python

# Succeeds if cc is a compiler that CMakeLists.txt accepts.
has_current_compiler() { printf '#if __GNUC__ < %s && __clang_major__ < 22\n#error\n#endif\n' "$gcc_version" | cc -E - >/dev/null 2>&1; }

has_current_cmake() {
    [[ $(cmake --version 2>/dev/null) =~ ([0-9]+)\.([0-9]+) ]] &&
        ((BASH_REMATCH[1] * 1000 + BASH_REMATCH[2] >= ${cmake_version%.*} * 1000 + ${cmake_version#*.}))
}

# has_current_python [PROGRAM]: succeeds if python3, or PROGRAM, has the version in .python-version, or a later one.
has_current_python() {
    local version
    version=$(<.python-version)
    "${1:-python3}" -c "import sys; sys.exit(sys.version_info < (${version/./,}))" 2>/dev/null
}

# Succeeds if python3 can create virtual environments. Debian's needs a further package for that.
has_venv() { python3 -c 'import ensurepip' 2>/dev/null; }

# Prints the path of micromamba, mamba or conda, or nothing. In an interactive shell, these are often functions, and only the variables name the programs.
find_conda() { type -P micromamba "${MAMBA_EXE:-}" mamba conda "${CONDA_EXE:-}" | head -n 1; }

has_conda_libraries() { [ -e "$conda_prefix/installed" ]; }

# Selects the tools and libraries that scripts/install-deps took from conda-forge, if any.
use_conda_tools() {
    if has_conda_libraries; then
        export PATH=$conda_prefix/bin:$PATH CC=$conda_prefix/bin/gcc CMAKE_PREFIX_PATH=$conda_prefix
        export PKG_CONFIG_LIBDIR=$conda_prefix/lib/pkgconfig:$conda_prefix/share/pkgconfig
    fi
    export PATH=$tools_prefix/bin:$PATH
}

# Selects the Python with the libraries that scripts/install-deps took from PyPI. Fails if it took none.
use_test_python() { [ -e "$python_prefix/installed" ] && export PATH=$python_prefix/bin:$PATH; }
