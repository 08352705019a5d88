#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""A test CA that issues valid or deliberately defective certificates for a grid. Needs the openssl command, 3.0 or
newer.

usage: certificates.py DIRECTORY GRID NODES [admin/NAME | user/NAME]...

Writes ca.crt, node-0.crt, ..., user-NAME.crt, ... and their keys to DIRECTORY. If the directory is called tls,
`security { }` in an mcomp.cfg next to it finds them."""

import dataclasses
import datetime
import os
import pathlib
import subprocess
import sys

CONFIG = """\
[req]
distinguished_name = subject
prompt = no
[subject]
CN = {common_name}
[ca]
default_ca = authority
[authority]
database = {folder}/issued/index.txt
new_certs_dir = {folder}/issued
serial = {folder}/issued/serial
default_md = sha256
unique_subject = no
policy = policy
[policy]
commonName = supplied
[extensions]
subjectKeyIdentifier = hash
{extensions}
"""
AUTHORITY = "basicConstraints = critical, CA:TRUE\nkeyUsage = critical, keyCertSign, cRLSign"
ISSUED = "authorityKeyIdentifier = keyid\nbasicConstraints = critical, CA:FALSE\nkeyUsage = critical, digitalSignature\nextendedKeyUsage = "
NEW_KEY = ("-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes")


@dataclasses.dataclass(frozen=True)
class Certificate:
    """Paths of a certificate, its key and the CA certificate, all in PEM format."""

    cert: str
    key: str
    ca: str

    def environment(self) -> dict[str, str]:
        """Returns the environment variables that make a client use this certificate."""
        return {"MCOMP_CERT": self.cert, "MCOMP_KEY": self.key, "MCOMP_CA": self.ca}

    def serial(self) -> str:
        """Returns the serial number as mcomp prints it."""
        text = subprocess.run(
            ["openssl", "x509", "-noout", "-serial", "-in", self.cert], capture_output=True, text=True, check=True
        ).stdout
        return f"{int(text.partition('=')[2], 16):x}"


class Authority:
    """A CA that issues one grid's certificates into a directory. CAs in different directories do not trust each other,
    even with the same name."""

    def __init__(self, folder: str | os.PathLike[str], grid: str) -> None:
        self.folder = pathlib.Path(folder).absolute()
        self.grid = grid
        self.ca = str(self.folder / "ca.crt")
        self.ca_key = str(self.folder / "ca.key")
        (self.folder / "issued").mkdir(parents=True)
        (self.folder / "issued/index.txt").touch()
        self._openssl(
            f"{grid} CA",
            AUTHORITY,
            "req",
            "-x509",
            "-days",
            "3650",
            "-extensions",
            "extensions",
            *NEW_KEY,
            "-keyout",
            self.ca_key,
            "-out",
            self.ca,
        )

    def make_intermediate_of(self, root: "Authority") -> None:
        """Replaces ca.crt by a certificate from `root`, followed by that of `root`. The CAs must have different
        names."""
        request = str(self.folder / "ca.csr")
        self._openssl(f"{self.grid} CA", AUTHORITY, "req", "-new", "-key", self.ca_key, "-out", request)
        self._openssl(
            f"{self.grid} CA",
            AUTHORITY,
            "ca",
            "-batch",
            "-notext",
            "-rand_serial",
            "-cert",
            root.ca,
            "-keyfile",
            root.ca_key,
            "-extensions",
            "extensions",
            "-startdate",
            _timestamp_in_days(-1),
            "-enddate",
            _timestamp_in_days(3650),
            "-in",
            request,
            "-out",
            self.ca,
        )
        with open(self.ca, "a", encoding="ascii") as file:
            file.write(pathlib.Path(root.ca).read_text(encoding="ascii"))

    def node(self, number: int, **defects: str | int) -> Certificate:
        """Issues the certificate of a node's server and snapshot process. For `defects`, see issue()."""
        return self.issue(f"node-{number}", f"node/{number}", **defects)

    def admin(self, name: str, **defects: str | int) -> Certificate:
        return self.issue(f"admin-{name}", f"admin/{name}", **defects)

    def user(self, name: str, **defects: str | int) -> Certificate:
        return self.issue(f"user-{name}", f"user/{name}", **defects)

    def certificate(self, file: str) -> Certificate:
        """Returns the paths of a certificate that was issued earlier."""
        return Certificate(str(self.folder / f"{file}.crt"), str(self.folder / f"{file}.key"), self.ca)

    def issue(
        self, file: str, role: str, grid: str = "", names: str | None = None, first_day: int = -1, last_day: float = 365
    ) -> Certificate:
        """Writes FILE.crt and FILE.key for mcomp://GRID/ROLE, replacing existing files. To get a defective certificate,
        pass a different `grid`, your own `names` (a subjectAltName such as "URI:…,DNS:…", or "" for none), or a
        validity period in days from today."""
        grid = grid or self.grid
        dns = f",DNS:{grid}.mcomp,DNS:localhost" if role.startswith("node/") else ""
        names = f"URI:mcomp://{grid}/{role}{dns}" if names is None else names
        extensions = (
            ISSUED
            + ("serverAuth, clientAuth" if dns else "clientAuth")
            + (f"\nsubjectAltName = {names}" if names else "")
        )
        issued = self.certificate(file)
        request = str(self.folder / f"{file}.csr")
        self._openssl(role, extensions, "req", "-new", *NEW_KEY, "-keyout", issued.key, "-out", request)
        self._openssl(
            role,
            extensions,
            "ca",
            "-batch",
            "-notext",
            "-rand_serial",
            "-cert",
            self.ca,
            "-keyfile",
            self.ca_key,
            "-extensions",
            "extensions",
            "-startdate",
            _timestamp_in_days(first_day),
            "-enddate",
            _timestamp_in_days(last_day),
            "-in",
            request,
            "-out",
            issued.cert,
        )
        os.unlink(request)
        return issued

    def _openssl(self, common_name: str, extensions: str, command: str, *arguments: str) -> None:
        config = self.folder / "issued/openssl.cnf"
        config.write_text(
            CONFIG.format(common_name=common_name, folder=self.folder, extensions=extensions), encoding="utf-8"
        )
        done = subprocess.run(
            ["openssl", command, "-config", str(config), *arguments], capture_output=True, text=True, check=False
        )
        if done.returncode:
            raise RuntimeError(f"openssl {command} failed:\n{done.stderr}")


def _timestamp_in_days(days_from_now: float) -> str:
    return (datetime.datetime.now(datetime.UTC) + datetime.timedelta(days=days_from_now)).strftime("%Y%m%d%H%M%SZ")


def main() -> int:
    if len(sys.argv) < 4 or not sys.argv[3].isdecimal():
        print(__doc__, file=sys.stderr)
        return 2
    authority = Authority(sys.argv[1], sys.argv[2])
    for number in range(int(sys.argv[3])):
        authority.node(number)
    for role in sys.argv[4:]:
        authority.issue(role.replace("/", "-"), role)
    return 0


if __name__ == "__main__":
    sys.exit(main())
