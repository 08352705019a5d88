# SPDX-License-Identifier: Apache-2.0
"""TLS 1.3 with mutual authentication, for secured grids. :class:`Identity` holds the client's certificate and trusted
CA, and :class:`SecureSocket` encrypts a connection. Imported only for a secured grid."""

from __future__ import annotations

import calendar
import os
import re
import ssl
import time
from collections.abc import Iterable
from typing import TYPE_CHECKING, Any

from .._base.portable import Socket
from ..config import DEFAULT_CA, _normalize_serial
from ..errors import Unauthenticated
from .ops import Untrusted

if TYPE_CHECKING:
    from .._base.url import File
    from ..config import Config

RECEIVE_BYTES, RECEIVE_BYTES_MAX = 8192, 256 * 1024  # size of the ciphertext buffer, which grows when a recv() fills it
RECEIVES_MAX = 64  # after this many recv() calls, yield to other connections; the socket stays readable
CHUNK_BYTES = 256 * 1024  # how much is encrypted ahead of what the socket has accepted
SHORT_BYTES = 16384  # shorter buffers are joined with their neighbours before encryption
RECORD_TYPES = (20, 21, 22, 23)  # valid first bytes of a TLS record
REMEDY = "make one with 'mcomp cert user NAME'"
TIME_FORMAT = "%Y-%m-%d %H:%M UTC"
_TIME = rb"(?:\x17\x0d([0-9]{12})Z|\x18\x0f([0-9]{14})Z)"
_VALIDITY = re.compile(_TIME + _TIME)  # matches notBefore and notAfter in DER
# matches the start of an mcomp:// URI in DER, and captures its length
_URI = re.compile(rb"\x86(?:\x81([\x80-\xff])|([\x08-\x7f]))mcomp://", re.DOTALL)
_UNKNOWN_ISSUER = (2, 7, 18, 19, 20, 21)  # X509_V_ERR_… codes for a chain that does not lead to the CA
_EXPIRED, _NOT_YET_VALID, _INVALID_PURPOSE = 10, 9, 26
_ALERTS = (  # pairs of (substring of OpenSSL's alert name, reason why a node rejected the client certificate)
    ("EXPIRED", "it has expired, or one of the two clocks is wrong"),
    ("UNKNOWN_CA", "it was not issued by this grid's authority"),
    ("REQUIRED", "none has arrived"),
    ("REVOKED", "it was revoked"),
    ("BAD_CERTIFICATE", "it is not valid there: compare the clocks of both machines"),
    ("CERTIFICATE", "it may not be used for this"),
    ("ACCESS_DENIED", "it is nobody's whom the node serves"),
)


def _format_utc(seconds: float | None = None) -> str:
    """Formats a Unix time, by default the current one, in UTC."""
    return time.strftime(TIME_FORMAT, time.gmtime(seconds))


def _find_uris(der: bytes) -> list[str]:
    """Returns the mcomp:// URIs in a certificate, which identify its owner."""
    return [
        der[one.end() - 8 : one.end() - 8 + (one[1] or one[2])[0]].decode("ascii", "replace")
        for one in _URI.finditer(der)
    ]


def _pem_to_der(path: str, text: bytes) -> bytes:
    begin, end = text.find(b"-----BEGIN CERTIFICATE-----"), text.find(b"-----END CERTIFICATE-----")
    try:
        return ssl.PEM_cert_to_DER_cert(text[begin : end + 25].decode("ascii"))
    except ValueError:
        raise Unauthenticated(f"{path}: no certificate in PEM form: {REMEDY}") from None


def read_grid_name(cert: File) -> str:
    """Returns the name of the grid for which a certificate was issued."""
    path = os.path.abspath(cert or "")
    uris = _find_uris(_pem_to_der(path, _read_file(path, "the certificate", REMEDY)))
    if len(uris) != 1:
        raise Unauthenticated(f"{path}: it is for something other than mcomp: {REMEDY}")
    return uris[0].split("/")[2]


class Identity:
    """The CA certificate, client certificate and key, from explicit paths or the default locations. The files are
    loaded at once, and reloaded when they change. Raises Unauthenticated."""

    def __init__(self, config: Config, ca: File, cert: File, key: File) -> None:
        self.grid, self.revoked = config.grid, config._revoked
        self.any_node = not config.segment_size  # during discovery, node numbers are not known yet
        self.ca = os.path.abspath(ca or os.environ.get("MCOMP_CA") or config.ca or DEFAULT_CA)
        if bool(cert) != bool(key):
            raise Unauthenticated("cert and key belong together: give both, or neither")
        if not cert or not key:
            cert, key = os.environ.get("MCOMP_CERT"), os.environ.get("MCOMP_KEY")
            if bool(cert) != bool(key):
                raise Unauthenticated("only one of MCOMP_CERT and MCOMP_KEY is set: set both, or neither")
        home = os.environ.get("XDG_CONFIG_HOME") or os.path.expanduser("~/.config")
        self.cert = os.path.abspath(cert or os.path.join(home, "mcomp", f"{self.grid}.crt"))
        self.key = os.path.abspath(key or os.path.join(home, "mcomp", f"{self.grid}.key"))
        self._versions: Any = None  # the files' versions at the last load
        self._context: ssl.SSLContext | None = None
        self._not_after = 0
        self.context()

    def __getstate__(self) -> dict[str, Any]:
        """Omits the SSL context, so that a pickled or copied identity loads the files itself."""
        return {**vars(self), "_versions": None, "_context": None}

    def context(self) -> ssl.SSLContext:
        """Returns the SSL context, reloaded if the files have changed. If the new files are unusable, for example half
        written, returns the old context as long as its certificate is valid."""
        versions = [_file_version(path) for path in (self.ca, self.cert, self.key)]
        if self._context is None or versions != self._versions:
            try:
                self._context, self._not_after = self._load()
                self._versions = versions
            except Unauthenticated:
                if self._context is None or time.time() > self._not_after:
                    raise
        elif time.time() > self._not_after:
            self._load()  # raises the error for the expired certificate
        return self._context

    def socket(self, family: int, kind: int, protocol: int) -> SecureSocket:
        """Creates an unconnected socket that uses this identity."""
        sock = SecureSocket(family, kind, protocol)
        sock.identity = self
        return sock

    def _load(self) -> tuple[ssl.SSLContext, int]:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname = False  # nodes may move, so check_node() verifies the grid name and node number instead
        context.minimum_version = ssl.TLSVersion.TLSv1_3
        context.verify_flags |= getattr(ssl, "VERIFY_X509_PARTIAL_CHAIN", 0x80000)  # the CA may be an intermediate one
        remedy = f"this grid lets in only who has a certificate: {REMEDY}, and put its two files there, or name them in MCOMP_CERT and MCOMP_KEY"
        _read_file(self.ca, "the authority's certificate", "copy ca.crt from a node, or name it in MCOMP_CA")
        cert = _read_file(self.cert, "the certificate", remedy)
        _read_file(self.key, "the certificate's key", remedy)
        try:
            context.load_verify_locations(self.ca)
        except ssl.SSLError:
            raise Unauthenticated(f"{self.ca}: no CA certificate in PEM form: copy ca.crt from a node") from None
        try:  # check the certificate alone, since load_cert_chain() does not report which file is bad
            ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).load_verify_locations(cadata=cert.decode("ascii", "ignore"))
        except (ssl.SSLError, ValueError):
            raise Unauthenticated(f"{self.cert}: no certificate in PEM form: {REMEDY}") from None
        not_after = self._check_client_certificate(cert)
        try:
            # the callback prevents a passphrase prompt on the terminal
            context.load_cert_chain(self.cert, self.key, lambda: b"")
        except ssl.SSLError as error:
            if error.reason in ("KEY_VALUES_MISMATCH", "KEY_TYPE_MISMATCH", "NO_CERTIFICATE_ASSIGNED"):
                raise Unauthenticated(
                    f"{self.key}: this key belongs to another certificate: copy the two files that were made together"
                ) from None
            raise Unauthenticated(
                f"{self.key}: no private key in PEM form without a passphrase: copy the file again, or take the passphrase away with "
                "'openssl pkey'"
            ) from None
        return context, not_after

    def _check_client_certificate(self, text: bytes) -> int:
        """Rejects a client certificate that a node would refuse, with an error that names the file. Returns its expiry
        time."""
        der = _pem_to_der(self.cert, text)
        validity = _VALIDITY.search(der)
        not_before, expiry = (_parse_time(one) for one in validity.groups() if one) if validity else (0, 1 << 40)
        if time.time() < not_before:
            raise Unauthenticated(
                f"{self.cert}: it is not valid before {_format_utc(not_before)}, and the clock of this machine says {_format_utc()}: "
                "set the clock that is wrong"
            )
        if time.time() > expiry:
            raise Unauthenticated(
                f"{self.cert}: it expired at {_format_utc(expiry)}, and the clock of this machine says {_format_utc()}: {REMEDY}, "
                "unless the clock is wrong"
            )
        uris = _find_uris(der)
        if len(uris) != 1 or not uris[0].startswith(f"mcomp://{self.grid}/"):
            raise Unauthenticated(
                f'{self.cert}: it is for {" and ".join(uris) or "something other than mcomp"}, and this is grid "{self.grid}": {REMEDY} '
                "for this grid"
            )
        return expiry

    def check_node(self, certificate: Any, node: int) -> None:
        """Raises Untrusted if the verified certificate, from getpeercert(), is revoked or does not belong to `node`."""
        names, serial = certificate.get("subjectAltName", ()), _normalize_serial(certificate.get("serialNumber", ""))
        if serial in self.revoked:
            raise Untrusted(
                f"its certificate {serial} was revoked (security.revoked in mcomp.cfg): make a new one with 'mcomp cert node {node}'"
            )
        expected = f"mcomp://{self.grid}/node/{node}"
        uris = [name for kind, name in names if kind == "URI" and name.startswith("mcomp://")]
        if uris != [expected] and not (
            self.any_node and len(uris) == 1 and uris[0].startswith(f"mcomp://{self.grid}/node/")
        ):
            raise Untrusted(
                f"the certificate of {' and '.join(uris) or 'something other than mcomp'} answers there, not that of {expected}: compare the "
                f"addresses in mcomp.cfg with the nodes' certificates, which 'mcomp cert node {node}' makes"
            )

    def explain(self, error: ssl.SSLError, node: int) -> str:
        """Translates an OpenSSL error into a message for the user."""
        remedy = f"make a new one with 'mcomp cert node {node}'"
        if isinstance(error, ssl.SSLCertVerificationError):
            if error.verify_code == _EXPIRED:
                return f"the certificate of node {node} has expired, and the clock of this machine says {_format_utc()}: {remedy}, unless the clock is wrong"
            if error.verify_code == _NOT_YET_VALID:
                return f"the certificate of node {node} is not valid yet, and the clock of this machine says {_format_utc()}: set the clock that is wrong"
            if error.verify_code in _UNKNOWN_ISSUER:
                return (
                    f'its certificate was not issued by the authority of grid "{self.grid}": {remedy} where that authority\'s key is, and see that '
                    f"{self.ca} is the same file as there"
                )
            if error.verify_code == _INVALID_PURPOSE:
                return f"its certificate may not be used by a node: its extended key usage must have serverAuth, or be absent: {remedy}"
            return f"its certificate is refused: {error.verify_message}"
        reason = error.reason or ""
        for name, meaning in _ALERTS if "ALERT" in reason else ():
            if name in reason:
                return f"the node refuses the certificate {self.cert}: {meaning}. If need be, {REMEDY}"
        return f"TLS failed: {reason.replace('_', ' ').lower() or error}"


def _file_version(path: str) -> tuple[int, int, int] | None:
    try:
        found = os.stat(path)
    except OSError:
        return None
    return found.st_mtime_ns, found.st_size, found.st_ino


def _read_file(path: str, what: str, remedy: str) -> bytes:
    try:
        with open(path, "rb") as file:
            return file.read()
    except OSError as error:
        if isinstance(error, PermissionError):
            remedy = "let this program's user or group read the file (in containers: group_add or fsGroup)"
        raise Unauthenticated(f"cannot read {what}, {path} ({error.strerror}): {remedy}") from None


def _parse_time(text: bytes) -> int:
    """Converts an ASN.1 UTCTime or GeneralizedTime to Unix time."""
    digits = text.decode("ascii")
    if len(digits) == 12:
        digits = ("19" if digits >= "50" else "20") + digits
    return calendar.timegm(time.strptime(digits, "%Y%m%d%H%M%S"))


class SecureSocket(Socket):
    """A non-blocking socket that uses TLS after :meth:`begin`. It overrides only the methods that connections use. A
    short read leaves no decryptable data buffered, so the caller can safely wait for the socket to become readable."""

    identity: Identity
    _tls: ssl.SSLObject
    _node = 0
    _has_received = False
    _unsent = memoryview(b"")  # ciphertext that the socket has not accepted yet
    _partly_sent = False  # part of the current sendmsg() may have reached the node
    _receives = 0

    def begin(self, node: int) -> None:
        """Starts TLS once the socket is connected to `node`. Raises Unauthenticated."""
        self._node = node
        self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._ciphertext = memoryview(bytearray(RECEIVE_BYTES))
        self._tls = self.identity.context().wrap_bio(self._incoming, self._outgoing)

    def continue_handshake(self) -> bool:
        """Continues the handshake. Returns true once the node is verified; the last handshake message then goes out
        with the next send. Raises OSError, including Untrusted."""
        while True:
            try:
                self._tls.do_handshake()
            except ssl.SSLWantReadError:
                self.flush()
                if not self._read_ciphertext():
                    return False
            except ssl.SSLError as error:
                self._send_alert()
                raise Untrusted(self.identity.explain(error, self._node)) from None
            else:
                self.identity.check_node(self._tls.getpeercert() or {}, self._node)
                return True

    # ---- sending ----

    @property
    def has_unsent(self) -> bool:
        """True if ciphertext is waiting to be sent."""
        return bool(self._unsent)

    def flush(self) -> bool:
        """Sends pending ciphertext. Returns false if the socket would block."""
        while self._unsent or self._outgoing.pending:
            unsent = self._unsent or memoryview(self._outgoing.read())
            try:
                self._unsent = unsent[super().send(unsent) :]
            except (BlockingIOError, InterruptedError):
                self._unsent = unsent
                return False
            self._partly_sent = True
        return True

    def send(self, data: Any, flags: int = 0) -> int:
        """Like sendmsg(), for one buffer."""
        if self._unsent or len(data) >= SHORT_BYTES:
            return self.sendmsg((data,))
        self._tls.write(data)
        self.flush()
        return len(data)

    def sendmsg(self, buffers: Iterable[Any], *_: Any) -> int:
        """Returns the number of bytes accepted, some of which may stay buffered until flush(). The other bytes never
        reach the node, even if the connection breaks."""
        if self._unsent and not self.flush():
            return 0
        accepted = 0
        short: list[Any] = []
        self._partly_sent = False
        try:
            for buffer in buffers:
                if len(buffer) < SHORT_BYTES:
                    short.append(buffer)
                    continue
                accepted += self._encrypt(b"".join(short))
                short = []
                for at in range(0, len(buffer), CHUNK_BYTES):
                    accepted += self._encrypt(memoryview(buffer)[at : at + CHUNK_BYTES])
                    if self._outgoing.pending >= CHUNK_BYTES and not self.flush():
                        return accepted
            accepted += self._encrypt(b"".join(short))
            self.flush()
        except OSError:
            if not self._partly_sent:
                raise  # if some bytes were accepted, the next call raises the error instead
        return accepted

    def _encrypt(self, data: Any) -> int:
        done = 0
        while done < len(data):
            done += self._tls.write(data[done:] if done else data)
        return done

    def _send_alert(self) -> None:
        """Sends the pending TLS alert if that does not block, and ignores errors."""
        try:
            self.flush()
        except OSError:
            pass

    def send_close_notify(self) -> None:
        """Sends a TLS close_notify alert."""
        try:
            self._tls.unwrap()
        except (ssl.SSLError, ValueError):
            pass  # do not wait for the peer's close_notify
        self._send_alert()

    # ---- receiving ----

    def _read_ciphertext(self) -> bool:
        """Reads ciphertext from the socket. Returns false if there is none for now. Raises OSError, or
        ConnectionAbortedError if the node has closed the connection."""
        self._receives += 1
        if self._receives > RECEIVES_MAX:
            self._receives = 0
            return False
        try:
            count = super().recv_into(self._ciphertext)
        except (BlockingIOError, InterruptedError):
            self._receives = 0
            return False
        if not count:
            raise ConnectionAbortedError("the node closed it")
        if not self._has_received and self._ciphertext[0] not in RECORD_TYPES:
            raise Untrusted(
                "it answers without TLS, and this grid is secured: its mcomp.cfg has no section security, or something else listens there"
            )
        self._has_received = True
        self._incoming.write(self._ciphertext[:count])
        if count == len(self._ciphertext) < RECEIVE_BYTES_MAX:
            self._ciphertext = memoryview(bytearray(min(4 * count, RECEIVE_BYTES_MAX)))
        return True

    def recv_into(self, buffer: Any, nbytes: int = 0, flags: int = 0) -> int:
        """Like socket.recv_into()."""
        count: int = self.recvmsg_into((buffer,))[0]
        return count

    def recvmsg_into(self, buffers: Iterable[Any], *_: Any) -> Any:
        """Like socket.recvmsg_into(), but the tuple contains only the byte count."""
        try:
            return (self._receive(buffers),)
        except ConnectionAbortedError:
            return (0,)

    def _receive(self, buffers: Iterable[memoryview]) -> int:
        tls, incoming, count = self._tls, self._incoming, 0
        for buffer in buffers:
            at, size = 0, len(buffer)
            while at < size:
                decrypted: Any = -1  # -1 means nothing to decrypt; checking first avoids an exception
                if incoming.pending or tls.pending():
                    try:
                        decrypted = tls.read(size - at, buffer[at:])
                    except ssl.SSLWantReadError:
                        pass
                    except (ssl.SSLZeroReturnError, ssl.SSLEOFError):
                        return count
                    except ssl.SSLError as error:
                        raise Untrusted(self.identity.explain(error, self._node)) from None
                if decrypted > 0:
                    at += decrypted
                    count += decrypted
                elif count or not decrypted:
                    return count
                elif not self._read_ciphertext():
                    raise BlockingIOError
        return count
