# SPDX-License-Identifier: Apache-2.0
"""Secured grids: TLS 1.3 with certificates on both sides. What a client shows and whom it trusts is its :class:`Identity`; a :class:`SecureSocket` is a
socket whose bytes are encrypted. Loaded only when a grid is secured."""
from __future__ import annotations

import calendar
import os
import re
import ssl
import time
from collections.abc import Iterable
from typing import TYPE_CHECKING, Any

from .._base.portable import Socket
from ..config import DEFAULT_CA
from ..errors import Unauthenticated
from .ops import Untrusted

if TYPE_CHECKING:
    from .._base.url import File
    from ..config import Config

RECEIVE_BYTES, RECEIVE_BYTES_MAX = 8192, 256 * 1024  # encrypted, in one system call; more where as much comes
RECEIVES_MAX = 64  # then others have their turn; the socket is still readable
CHUNK_BYTES = 256 * 1024  # encrypted ahead of what the socket takes
SHORT_BYTES = 16384  # what is shorter is joined with what stands beside it, and encrypted as one
RECORDS = (20, 21, 22, 23)  # what the first byte of TLS can be
REMEDY = "make one with 'mcomp cert user NAME'"
FORM = "%Y-%m-%d %H:%M UTC"
_TIME = rb"(?:\x17\x0d([0-9]{12})Z|\x18\x0f([0-9]{14})Z)"
_VALIDITY = re.compile(_TIME + _TIME)  # in DER: not before, not after
_URI = re.compile(rb"\x86(?:\x81([\x80-\xff])|([\x08-\x7f]))mcomp://", re.DOTALL)  # in DER, with its length
_NOT_ISSUED = (2, 7, 18, 19, 20, 21)  # X509_V_ERR_… of chains that do not end in the authority
_ENDED, _NOT_BEGUN, _PURPOSE = 10, 9, 26
_ALERTS = (  # what a node means that has seen our certificate, by parts of OpenSSL's names
    ("EXPIRED", "it has expired, or one of the two clocks is wrong"), ("UNKNOWN_CA", "it was not issued by this grid's authority"),
    ("REQUIRED", "none has arrived"), ("REVOKED", "it was revoked"), ("BAD_CERTIFICATE", "it is not valid there: compare the clocks of both machines"),
    ("CERTIFICATE", "it may not be used for this"), ("ACCESS_DENIED", "it is nobody's whom the node serves"))


def _utc(seconds: float | None = None) -> str:
    """By default now, as far as this machine knows."""
    return time.strftime(FORM, time.gmtime(seconds))


def _uris(der: bytes) -> list[str]:
    """Whose certificate this is."""
    return [der[one.end() - 8:one.end() - 8 + (one[1] or one[2])[0]].decode("ascii", "replace") for one in _URI.finditer(der)]


def _der(path: str, text: bytes) -> bytes:
    begin, end = text.find(b"-----BEGIN CERTIFICATE-----"), text.find(b"-----END CERTIFICATE-----")
    try:
        return ssl.PEM_cert_to_DER_cert(text[begin:end + 25].decode("ascii"))
    except ValueError:
        raise Unauthenticated(f"{path}: no certificate in PEM form: {REMEDY}") from None


def grid_of(cert: File) -> str:
    """The name of the grid that a certificate is for."""
    path = os.path.abspath(cert or "")
    uris = _uris(_der(path, _read(path, "the certificate", REMEDY)))
    if len(uris) != 1:
        raise Unauthenticated(f"{path}: it is for something other than mcomp: {REMEDY}")
    return uris[0].split("/")[2]


class Identity:
    """Files, explicitly given or found in the usual places. They are read at once, and again when they have changed. Raises Unauthenticated."""

    def __init__(self, config: Config, ca: File, cert: File, key: File) -> None:
        self.grid = config.grid
        self.any_node = not config.segment_size  # where only addresses are known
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
        self._seen: Any = None  # what the files were when they were read last
        self._context: ssl.SSLContext | None = None
        self._not_after = 0
        self.context()

    def __getstate__(self) -> dict[str, Any]:
        """Pickled or copied it reads its files itself."""
        return {**vars(self), "_seen": None, "_context": None}

    def context(self) -> ssl.SSLContext:
        """That of the files as they are now. While new ones cannot be used, since they are just being written, those before do as long as they are valid."""
        seen = [_look(path) for path in (self.ca, self.cert, self.key)]
        if self._context is None or seen != self._seen:
            try:
                self._context, self._not_after = self._load()
                self._seen = seen
            except Unauthenticated:
                if self._context is None or time.time() > self._not_after:
                    raise
        elif time.time() > self._not_after:
            self._load()  # which says so
        return self._context

    def socket(self, family: int, kind: int, protocol: int) -> SecureSocket:
        """For a connection."""
        made = SecureSocket(family, kind, protocol)
        made.identity = self
        return made

    def _load(self) -> tuple[ssl.SSLContext, int]:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname = False  # nodes move: SecureSocket looks at the grid's name and the node's number
        context.minimum_version = ssl.TLSVersion.TLSv1_3
        context.verify_flags |= getattr(ssl, "VERIFY_X509_PARTIAL_CHAIN", 0x80000)  # the CA may have been issued by another
        remedy = f"this grid lets in only who has a certificate: {REMEDY}, and put its two files there, or name them in MCOMP_CERT and MCOMP_KEY"
        _read(self.ca, "the authority's certificate", "copy ca.crt from a node, or name it in MCOMP_CA")
        cert = _read(self.cert, "the certificate", remedy)
        _read(self.key, "the certificate's key", remedy)
        try:
            context.load_verify_locations(self.ca)
        except ssl.SSLError:
            raise Unauthenticated(f"{self.ca}: no certificate of an authority in PEM form: copy ca.crt from a node") from None
        try:  # load_cert_chain() does not tell which of its two files is wrong
            ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).load_verify_locations(cadata=cert.decode("ascii", "ignore"))
        except (ssl.SSLError, ValueError):
            raise Unauthenticated(f"{self.cert}: no certificate in PEM form: {REMEDY}") from None
        not_after = self._check_own(cert)
        try:
            context.load_cert_chain(self.cert, self.key, lambda: b"")  # else a passphrase would be asked for on the terminal
        except ssl.SSLError as error:
            if error.reason in ("KEY_VALUES_MISMATCH", "KEY_TYPE_MISMATCH", "NO_CERTIFICATE_ASSIGNED"):
                raise Unauthenticated(f"{self.key}: this key belongs to another certificate: copy the two files that were made together") from None
            raise Unauthenticated(f"{self.key}: no private key in PEM form without a passphrase: copy the file again, or take the passphrase away with "
                                  "'openssl pkey'") from None
        return context, not_after

    def _check_own(self, text: bytes) -> int:
        """What a node would refuse is better told here, where the file's name is known. Returns until when it is valid."""
        der = _der(self.cert, text)
        validity = _VALIDITY.search(der)
        begins, ends = (_seconds(one) for one in validity.groups() if one) if validity else (0, 1 << 40)
        if time.time() < begins:
            raise Unauthenticated(f"{self.cert}: it is not valid before {_utc(begins)}, and the clock of this machine says {_utc()}: set the clock that is "
                                  "wrong")
        if time.time() > ends:
            raise Unauthenticated(f"{self.cert}: it expired at {_utc(ends)}, and the clock of this machine says {_utc()}: {REMEDY}, unless the clock is wrong")
        uris = _uris(der)
        if len(uris) != 1 or not uris[0].startswith(f"mcomp://{self.grid}/"):
            raise Unauthenticated(f"{self.cert}: it is for {' and '.join(uris) or 'something other than mcomp'}, and this is grid \"{self.grid}\": {REMEDY} "
                                  "for this grid")
        return ends

    def check_node(self, names: Iterable[tuple[str, str]], node: int) -> None:
        """The certificate that a node has shown, and that is valid, is its own. names: the subject's alternative ones. Raises Untrusted."""
        wanted = f"mcomp://{self.grid}/node/{node}"
        uris = [name for kind, name in names if kind == "URI" and name.startswith("mcomp://")]
        if uris != [wanted] and not (self.any_node and len(uris) == 1 and uris[0].startswith(f"mcomp://{self.grid}/node/")):
            raise Untrusted(f"the certificate of {' and '.join(uris) or 'something other than mcomp'} answers there, not that of {wanted}: compare the "
                            f"addresses in mcomp.cfg with the nodes' certificates, which 'mcomp cert node {node}' makes")

    def explain(self, error: ssl.SSLError, node: int) -> str:
        """What an error of OpenSSL means here."""
        remedy = f"make a new one with 'mcomp cert node {node}'"
        if isinstance(error, ssl.SSLCertVerificationError):
            if error.verify_code == _ENDED:
                return f"the certificate of node {node} has expired, and the clock of this machine says {_utc()}: {remedy}, unless the clock is wrong"
            if error.verify_code == _NOT_BEGUN:
                return f"the certificate of node {node} is not valid yet, and the clock of this machine says {_utc()}: set the clock that is wrong"
            if error.verify_code in _NOT_ISSUED:
                return f"its certificate was not issued by the authority of grid \"{self.grid}\": {remedy} where that authority's key is, and see that " \
                       f"{self.ca} is the same file as there"
            if error.verify_code == _PURPOSE:
                return f"its certificate may not be used by a node: its extended key usage must have serverAuth, or be absent: {remedy}"
            return f"its certificate is refused: {error.verify_message}"
        reason = error.reason or ""
        for name, meaning in _ALERTS if "ALERT" in reason else ():
            if name in reason:
                return f"the node refuses the certificate {self.cert}: {meaning}. If need be, {REMEDY}"
        return f"TLS failed: {reason.replace('_', ' ').lower() or error}"


def _look(path: str) -> tuple[int, int, int] | None:
    try:
        found = os.stat(path)
    except OSError:
        return None
    return found.st_mtime_ns, found.st_size, found.st_ino


def _read(path: str, what: str, remedy: str) -> bytes:
    try:
        with open(path, "rb") as file:
            return file.read()
    except OSError as error:
        raise Unauthenticated(f"cannot read {what}, {path} ({error.strerror}): {remedy}") from None


def _seconds(text: bytes) -> int:
    """A time as certificates have it."""
    digits = text.decode("ascii")
    if len(digits) == 12:
        digits = ("19" if digits >= "50" else "20") + digits
    return calendar.timegm(time.strptime(digits, "%Y%m%d%H%M%S"))


class SecureSocket(Socket):
    """A socket that does not block, with TLS from :meth:`begin` on. The methods that are here are those that connections use. What is received is handed over
    as far as it has come, so if less comes than was asked for, the rest is still to arrive at the socket, which then becomes readable."""

    identity: Identity
    _tls: ssl.SSLObject
    _node = 0
    _heard = False
    _left = memoryview(b"")  # encrypted, and not yet taken by the socket
    _begun = False  # the node may have some of what was taken last
    _receives = 0

    def begin(self, node: int) -> None:
        """It is connected to this node. Raises Unauthenticated."""
        self._node = node
        self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._room = memoryview(bytearray(RECEIVE_BYTES))
        self._tls = self.identity.context().wrap_bio(self._incoming, self._outgoing)

    def shake_hands(self) -> bool:
        """Go on with it. True: the node is the right one, and what is sent next takes along what is still to be said. Raises OSError, among them Untrusted."""
        while True:
            try:
                self._tls.do_handshake()
            except ssl.SSLWantReadError:
                self.flush()
                if not self._fetch():
                    return False
            except ssl.SSLError as error:
                self._say_alert()
                raise Untrusted(self.identity.explain(error, self._node)) from None
            else:
                names: Any = (self._tls.getpeercert() or {}).get("subjectAltName", ())
                self.identity.check_node(names, self._node)
                return True

    # ---- sending ----

    @property
    def is_behind(self) -> bool:
        """Something is encrypted and not sent."""
        return bool(self._left)

    def flush(self) -> bool:
        """Send what is encrypted. False: the socket takes no more for now."""
        while self._left or self._outgoing.pending:
            left = self._left or memoryview(self._outgoing.read())
            try:
                self._left = left[super().send(left):]
            except (BlockingIOError, InterruptedError):
                self._left = left
                return False
            self._begun = True
        return True

    def send(self, data: Any, flags: int = 0) -> int:
        """As sendmsg()."""
        if self._left or len(data) >= SHORT_BYTES:
            return self.sendmsg((data,))
        self._tls.write(data)
        self.flush()
        return len(data)

    def sendmsg(self, buffers: Iterable[Any], *_: Any) -> int:
        """How many bytes were taken. Some of them may wait in here for flush(). The node never gets what was not taken, also when the connection breaks."""
        if self._left and not self.flush():
            return 0
        taken = 0
        short: list[Any] = []
        self._begun = False
        try:
            for buffer in buffers:
                if len(buffer) < SHORT_BYTES:
                    short.append(buffer)
                    continue
                taken += self._encrypt(b"".join(short))
                short = []
                for at in range(0, len(buffer), CHUNK_BYTES):
                    taken += self._encrypt(memoryview(buffer)[at:at + CHUNK_BYTES])
                    if self._outgoing.pending >= CHUNK_BYTES and not self.flush():
                        return taken
            taken += self._encrypt(b"".join(short))
            self.flush()
        except OSError:
            if not self._begun:
                raise  # else the next call does
        return taken

    def _encrypt(self, data: Any) -> int:
        done = 0
        while done < len(data):
            done += self._tls.write(data[done:] if done else data)
        return done

    def _say_alert(self) -> None:
        """Tell the node, if that needs no waiting, why this is the end."""
        try:
            self.flush()
        except OSError:
            pass

    def say_end(self) -> None:
        """Tell it that no more comes."""
        try:
            self._tls.unwrap()
        except (ssl.SSLError, ValueError):
            pass  # it need not answer
        self._say_alert()

    # ---- receiving ----

    def _fetch(self) -> bool:
        """Take what has come at the socket. False: nothing. Raises OSError; ConnectionAbortedError: the node has closed."""
        self._receives += 1
        if self._receives > RECEIVES_MAX:
            self._receives = 0
            return False
        try:
            count = super().recv_into(self._room)
        except (BlockingIOError, InterruptedError):
            self._receives = 0
            return False
        if not count:
            raise ConnectionAbortedError("the node closed it")
        if not self._heard and self._room[0] not in RECORDS:
            raise Untrusted("it answers without TLS, and this grid is secured: its mcomp.cfg has no section security, or something else listens there")
        self._heard = True
        self._incoming.write(self._room[:count])
        if count == len(self._room) < RECEIVE_BYTES_MAX:
            self._room = memoryview(bytearray(min(4 * count, RECEIVE_BYTES_MAX)))
        return True

    def recv_into(self, buffer: Any, nbytes: int = 0, flags: int = 0) -> int:
        """As that of a socket."""
        count: int = self.recvmsg_into((buffer,))[0]
        return count

    def recvmsg_into(self, buffers: Iterable[Any], *_: Any) -> Any:
        """As that of a socket, of whose results connections use only the first."""
        try:
            return (self._receive(buffers),)
        except ConnectionAbortedError:
            return (0,)

    def _receive(self, buffers: Iterable[memoryview]) -> int:
        tls, incoming, count = self._tls, self._incoming, 0
        for buffer in buffers:
            at, size = 0, len(buffer)
            while at < size:
                here: Any = -1  # nothing to decrypt; looking first saves an exception
                if incoming.pending or tls.pending():
                    try:
                        here = tls.read(size - at, buffer[at:])  # type: ignore[arg-type]
                    except ssl.SSLWantReadError:
                        pass
                    except (ssl.SSLZeroReturnError, ssl.SSLEOFError):
                        return count
                    except ssl.SSLError as error:
                        raise Untrusted(self.identity.explain(error, self._node)) from None
                if here > 0:
                    at += here
                    count += here
                elif count or not here:
                    return count
                elif not self._fetch():
                    raise BlockingIOError
        return count
