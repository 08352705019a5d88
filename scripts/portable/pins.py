# SPDX-License-Identifier: Apache-2.0
"""The compiler and libraries of the tarball and the wheel. Check them for security fixes before each release."""

from typing import NamedTuple

MACHINE = "x86_64"
GLIBC = "2.28"  # of RHEL 8 and Debian 10

# Packages of conda-forge. The tools have their own environment, so that the compiler cannot see their libraries.
TOOLS = "cmake=4.4 ninja make autoconf automake libtool pkg-config patch patchelf kubernetes-helm=3".split()
# zlib has the headers of libzlib. Of openssl, only the files for pkg-config are used.
COMPILER = ["gcc_impl_linux-64=16.2.0", f"sysroot_linux-64={GLIBC}", "zlib", "openssl=3.5"]
LIBRARIES = [
    "libev=4.33=h280c20c_3",
    "libnghttp2=1.68.1=h74cf4be_1",
    "libpng=1.6.59=h922cc85_0",
    "libzlib=1.3.2=h25fd6f3_3",
    "protobuf-c=1.5.2=h7a07914_2",
]


class Download(NamedTuple):
    """A file in Debian's archive."""

    file: str
    sha256: str
    pool: str = "debian/pool/main"

    @property
    def url(self) -> str:
        package = self.file.partition("_")[0]
        return f"http://deb.debian.org/{self.pool}/{package[: 4 if package.startswith('lib') else 1]}/{package}/{self.file}"


class Source(NamedTuple):
    """A library that is compiled from Debian's copy of its release."""

    name: str
    archive: Download
    license: str
    license_files: str
    build: str  # shell commands; $PREFIX is where they install it
    shared: str = ""  # the names of its shared libraries, without ".so"
    packaging: Download | None = None  # unpacked into debian/, for its patches

    @property
    def version(self) -> str:
        return self.archive.file.partition("_")[2].partition(".orig.")[0]


def configure(options: str) -> str:
    return f'./configure --prefix="$PREFIX" --libdir="$PREFIX/lib" {options} && make && make install'


# In the order of their dependencies. Those under the plain LGPL are shared, so that users can replace them.
SOURCES = [
    Source(
        "raft",
        Download("raft_0.22.1.orig.tar.gz", "7e45b6f24f3671c9bfd5b146814493f87cb2e560712bd469c1f5969a4b94291a"),
        "LGPL-3.0-only WITH LGPL-3.0-linking-exception",
        "LICENSE",
        "autoreconf --install && " + configure("--with-pic --disable-uv --disable-shared"),
    ),
    # The next four provide TLS for libmicrohttpd. conda-forge's GnuTLS would add p11-kit, which loads modules.
    Source(
        "gmp",
        Download("gmp_6.3.0+dfsg.orig.tar.xz", "bd2966e6d277f79328e894a5a9f3ba3fbf2ed2be81def5f48623e30c23fb1572"),
        "LGPL-3.0-or-later OR GPL-2.0-or-later",
        "COPYING.LESSERv3 COPYINGv3 COPYINGv2",
        # Debian omits the manual. Without --enable-fat, the library would need the CPU of the build machine.
        "mkdir doc && echo 'all install:' >doc/Makefile.in && " + configure("--enable-fat --disable-static"),
        "libgmp",
    ),
    Source(
        "nettle",
        Download("nettle_3.10.2.orig.tar.gz", "fe9ff51cb1f2abb5e65a6b8c10a92da0ab5ab6eaf26e7fc2b675c45f1fb519b5"),
        "LGPL-3.0-or-later OR GPL-2.0-or-later",
        "COPYING.LESSERv3 COPYINGv3 COPYINGv2",
        configure("--disable-static --disable-documentation --disable-openssl"),
        "libnettle libhogweed",
    ),
    Source(
        "libtasn1",
        Download("libtasn1-6_4.21.0.orig.tar.gz", "1d8a444a223cc5464240777346e125de51d8e6abf0b8bac742ac84609167dc87"),
        "LGPL-2.1-or-later",
        "COPYING.LESSERv2",
        configure("--disable-static --disable-doc"),
        "libtasn1",
    ),
    Source(
        "gnutls",
        Download("gnutls28_3.8.13.orig.tar.xz", "ffed8ec1bf09c2426d4f14aae377de4753b53e537d685e604e99a8b16ca9c97e"),
        "LGPL-2.1-or-later AND (LGPL-3.0-or-later OR GPL-2.0-or-later)",  # the latter for its copy of libunistring
        "COPYING.LESSERv2 COPYING",
        configure(
            "--disable-static --disable-doc --disable-tests --disable-tools --disable-cxx --disable-nls --disable-gost "
            "--disable-libdane --without-p11-kit --without-idn --without-tpm --without-tpm2 --without-zlib "
            "--without-brotli --without-zstd --with-included-unistring --with-system-priority-file="
        ),
        "libgnutls",
    ),
    Source(
        "libmicrohttpd",
        Download(
            "libmicrohttpd_1.0.10.orig.tar.gz", "04bfe8ef75db7d629a33de767599765cecadc56274a39822d5d081030d577685"
        ),
        "LGPL-2.1-or-later",
        "COPYING",
        configure("--enable-https --disable-static --disable-doc --disable-examples --disable-tools --disable-curl"),
        "libmicrohttpd",
    ),
    # conda-forge's builds of the next three lack security fixes. Its OpenSSL and zstd, which other packages bring,
    # are replaced. They are hard links into micromamba's cache, so they must not be overwritten in place.
    Source(
        "openssl",
        Download(
            "openssl_3.5.10.orig.tar.gz",
            "809c73022dfbda5dc7c6c6908cb838d59cbbace61c02f4e6b5cbf0b3c456ca03",
            "debian-security/pool/updates/main",
        ),
        "Apache-2.0",
        "LICENSE.txt",
        # The library records its flags, so they must not name the build's directories. `make install` would compile
        # everything again for the static libraries.
        'CFLAGS="${CFLAGS%% -ffile-prefix-map*}" '
        './Configure --prefix="$PREFIX" --libdir=lib no-apps no-docs no-tests no-legacy no-quic && '
        "make build_generated && make libssl.so libcrypto.so && "
        'cp -a --remove-destination include/openssl "$PREFIX/include" && '
        'cp -a --remove-destination libssl.so* libcrypto.so* "$PREFIX/lib"',
        "libssl libcrypto",
    ),
    Source(
        "jansson",
        Download("jansson_2.15.1.orig.tar.gz", "12ee844d80157043c099e6ec41e2f5f40516b2043ab8d2b3eca6594920714f49"),
        "MIT",
        "LICENSE",
        "autoreconf --install && " + configure("--disable-static"),
        "libjansson",
    ),
    Source(
        "zstd",
        Download("libzstd_1.5.7+dfsg.orig.tar.xz", "0c092ef267edce57ba7f3f2645c861f72eaf5e76273c6c3632869423464b90a5"),
        "BSD-3-Clause",
        "LICENSE",
        "patch -p1 <debian/patches/CVE-2026-124851.patch && "
        'make -C lib PREFIX="$PREFIX" MOREFLAGS=-O3 ZSTD_LEGACY_SUPPORT=0 install-shared install-pc install-includes',
        "libzstd",
        Download(
            "libzstd_1.5.7+dfsg-1+deb13u1.debian.tar.xz",
            "adc44c628b74a7a4eff4fbed4681e8fdc8ffe8e4bc31aa9ea6a41a07a2281d23",
            "debian-security/pool/updates/main",
        ),
    ),
    # conda-forge's build cannot read the terminal descriptions of the system, whose directories have other names.
    Source(
        "ncurses",
        Download(
            "ncurses_6.6+20260608.orig.tar.gz", "3b91eb714ba61b9ebfcfe09cf8e7c1c45cf2e8a6282f5887fb942db514ae93bd"
        ),
        "X11",
        "COPYING",
        configure(
            '--enable-widec --enable-overwrite --enable-pc-files --with-pkg-config-libdir="$PREFIX/lib/pkgconfig" '
            "--with-default-terminfo-dir=/usr/share/terminfo --disable-db-install "
            "--with-terminfo-dirs=/etc/terminfo:/lib/terminfo:/usr/share/terminfo --without-debug --without-ada "
            "--without-cxx --without-cxx-binding --without-gpm --without-manpages --without-progs --without-tests"
        ),
    ),
]
DOWNLOADS = [download for source in SOURCES for download in (source.archive, source.packaging) if download]
