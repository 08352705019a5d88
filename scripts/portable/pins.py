# SPDX-License-Identifier: Apache-2.0
"""The compiler and libraries of the tarball and the wheel. Check them for security fixes before each release."""

from typing import NamedTuple

MACHINE = "x86_64"
GLIBC = "2.28"  # of RHEL 8 and Debian 10

# Packages of conda-forge. The tools have their own environment, so that the compiler cannot see their libraries.
TOOLS = "cmake=4 ninja make autoconf automake libtool pkg-config patchelf kubernetes-helm=3".split()
COMPILER = ["gcc_impl_linux-64=14.4.0", f"sysroot_linux-64={GLIBC}", "zlib"]  # zlib has the headers of libzlib
LIBRARIES = [
    "jansson=2.15.0=h280c20c_0",
    "libev=4.33=h280c20c_3",
    "libnghttp2=1.68.1=h74cf4be_1",
    "libpng=1.6.59=h922cc85_0",
    "libzlib=1.3.2=h25fd6f3_3",
    "openssl=3.5.9=h781a0a9_0",
    "protobuf-c=1.5.2=h7a07914_2",
    "zstd=1.5.7=hb78ec9c_7",
]


class Source(NamedTuple):
    """A library that is compiled from Debian's copy of its release."""

    name: str
    version: str
    sha256: str
    license: str
    license_file: str
    options: str  # of configure

    @property
    def file(self) -> str:
        return f"{self.name}_{self.version}.orig.tar.gz"

    @property
    def url(self) -> str:
        group = self.name[: 4 if self.name.startswith("lib") else 1]
        return f"http://deb.debian.org/debian/pool/main/{group}/{self.name}/{self.file}"


SOURCES = [
    Source(
        "raft",
        "0.22.1",
        "7e45b6f24f3671c9bfd5b146814493f87cb2e560712bd469c1f5969a4b94291a",
        "LGPL-3.0-only WITH LGPL-3.0-linking-exception",
        "LICENSE",
        "--with-pic --disable-uv --disable-shared",
    ),
    # Shared, so that users can replace it, as its license requires.
    Source(
        "libmicrohttpd",
        "1.0.1",
        "a89e09fc9b4de34dde19f4fcb4faaa1ce10299b9908db1132bbfa1de47882b94",
        "LGPL-2.1-or-later",
        "COPYING",
        "--disable-https --disable-static --disable-doc --disable-examples --disable-tools --disable-curl",
    ),
    # conda-forge's build cannot read the terminal descriptions of the system, whose directories have other names.
    Source(
        "ncurses",
        "6.5+20250216",
        "b37baafa436e7133bb12a185cb8f60e1599b1947e9f0181c76f3190acf28b6eb",
        "X11",
        "COPYING",
        "--enable-widec --enable-overwrite --enable-pc-files --with-pkg-config-libdir={prefix}/lib/pkgconfig "
        "--with-default-terminfo-dir=/usr/share/terminfo --disable-db-install "
        "--with-terminfo-dirs=/etc/terminfo:/lib/terminfo:/usr/share/terminfo --without-debug --without-ada "
        "--without-cxx --without-cxx-binding --without-gpm --without-manpages --without-progs --without-tests",
    ),
]
