// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"
)

const (
	tlsBatchBytes = 256 << 10 // maximum bytes encrypted per flush
	userRemedy    = "make one with 'mcomp cert user NAME'"
	clockForm     = "2006-01-02 15:04 UTC"
)

// An identity holds the client certificate and the trusted CAs for a secured grid. The files are reloaded when they change.
type identity struct {
	grid          string
	ca, cert, key string
	authorities   *x509.CertPool   // if set, used instead of the file ca
	certificate   *tls.Certificate // if set, used instead of the files cert and key

	mu      sync.Mutex
	files   [3]fileState
	current *credentials // credentials last loaded from the files
}

type credentials struct {
	authorities *x509.CertPool
	certificate *tls.Certificate
	leaf        *x509.Certificate
}

type fileState struct {
	changed time.Time
	size    int64
}

func authErrorf(format string, args ...any) *Error { return failf(Unauthenticated, format, args...) }

// identity locates and loads the certificate files. It returns nil if the grid is not secured.
func (c *Config) identity() (*identity, *Error) {
	if c.CA == "" && c.Authorities == nil && c.Certificate == nil {
		return nil, nil
	}
	id := &identity{grid: c.Grid, ca: c.CA, authorities: c.Authorities, certificate: c.Certificate}
	if ca := os.Getenv("MCOMP_CA"); ca != "" && c.files.ca == "" {
		id.ca = ca
	}
	if id.ca == "" {
		id.ca = usualCA
	}
	if id.cert, id.key = c.files.cert, c.files.key; id.cert == "" {
		id.cert, id.key = os.Getenv("MCOMP_CERT"), os.Getenv("MCOMP_KEY")
	}
	if (id.cert == "") != (id.key == "") && c.Certificate == nil {
		return nil, authErrorf("only one of MCOMP_CERT and MCOMP_KEY is set: set both, or neither")
	}
	if id.cert == "" && c.Certificate == nil && c.Grid == "" {
		return nil, authErrorf("without the name of the grid, its certificate cannot be found: " +
			"name its two files in MCOMP_CERT and MCOMP_KEY, or set Config.Grid")
	}
	if id.cert == "" {
		dir := os.Getenv("XDG_CONFIG_HOME")
		if dir == "" {
			home, _ := os.UserHomeDir()
			dir = filepath.Join(home, ".config")
		}
		id.cert, id.key = filepath.Join(dir, "mcomp", c.Grid+".crt"), filepath.Join(dir, "mcomp", c.Grid+".key")
	}
	_, fail := id.credentials()
	return id, fail
}

// credentials returns the current credentials, reloading changed files. If the new files are unusable, for example half written, it keeps the previous
// credentials until they expire.
func (id *identity) credentials() (*credentials, *Error) {
	id.mu.Lock()
	defer id.mu.Unlock()
	var files [3]fileState
	for i, path := range []string{id.ca, id.cert, id.key} {
		if info, err := os.Stat(path); err == nil {
			files[i] = fileState{info.ModTime(), info.Size()}
		}
	}
	if id.current != nil && files == id.files && time.Now().Before(id.current.leaf.NotAfter) {
		return id.current, nil
	}
	loaded, fail := id.load()
	if fail == nil {
		id.current, id.files = loaded, files
	} else if id.current == nil || time.Now().After(id.current.leaf.NotAfter) {
		return nil, fail
	}
	return id.current, nil
}

func (id *identity) load() (*credentials, *Error) {
	loaded := &credentials{authorities: id.authorities, certificate: id.certificate}
	if loaded.authorities == nil {
		text, fail := readPEM(id.ca, "the authority's certificate", "copy ca.crt from a node, or name it in MCOMP_CA")
		if fail != nil {
			return nil, fail
		}
		loaded.authorities = x509.NewCertPool()
		if !loaded.authorities.AppendCertsFromPEM(text) {
			return nil, authErrorf("%s: no CA certificate in PEM form: copy ca.crt from a node", id.ca)
		}
	}
	name := id.cert
	if loaded.certificate == nil {
		var fail *Error
		if loaded.certificate, fail = id.loadPair(); fail != nil {
			return nil, fail
		}
	} else {
		name = "Config.Certificate"
	}
	if len(loaded.certificate.Certificate) == 0 {
		return nil, authErrorf("%s is empty: load it with tls.LoadX509KeyPair", name)
	}
	leaf, err := x509.ParseCertificate(loaded.certificate.Certificate[0])
	if err != nil {
		return nil, authErrorf("%s: %v: %s", name, err, userRemedy)
	}
	loaded.leaf = leaf
	now := time.Now()
	clock := "and the clock of this machine says " + now.UTC().Format(clockForm)
	names := certificateURIs(leaf)
	switch {
	case now.Before(leaf.NotBefore):
		return nil, authErrorf("%s: it is not valid before %s, %s: set the clock that is wrong", name, leaf.NotBefore.UTC().Format(clockForm), clock)
	case now.After(leaf.NotAfter):
		return nil, authErrorf("%s: it expired at %s, %s: %s, unless the clock is wrong", name, leaf.NotAfter.UTC().Format(clockForm), clock, userRemedy)
	case len(names) == 1 && id.grid == "":
		id.grid = strings.SplitN(strings.TrimPrefix(names[0], "mcomp://"), "/", 2)[0]
	case len(names) != 1 || !strings.HasPrefix(names[0], "mcomp://"+id.grid+"/"):
		return nil, authErrorf("%s: it is for %s, and this is grid %q: %s for this grid", name, joinNames(names), id.grid, userRemedy)
	}
	return loaded, nil
}

func (id *identity) loadPair() (*tls.Certificate, *Error) {
	remedy := "this grid lets in only who has a certificate: " + userRemedy + ", and put its two files there, or name them in MCOMP_CERT and MCOMP_KEY"
	cert, fail := readPEM(id.cert, "the certificate", remedy)
	if fail != nil {
		return nil, fail
	}
	key, fail := readPEM(id.key, "the certificate's key", remedy)
	if fail != nil {
		return nil, fail
	}
	if !isCertificate(cert) {
		return nil, authErrorf("%s: no certificate in PEM form: %s", id.cert, userRemedy)
	}
	pair, err := tls.X509KeyPair(cert, key)
	switch {
	case err == nil:
		return &pair, nil
	case isPrivateKey(key):
		return nil, authErrorf("%s: this key belongs to another certificate: copy the two files that were made together", id.key)
	}
	return nil, authErrorf("%s: no private key in PEM form without a passphrase: copy the file again, or take the passphrase away with 'openssl pkey'", id.key)
}

// isPrivateKey reports whether the first private key in a PEM file can be parsed.
func isPrivateKey(text []byte) bool {
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if strings.HasSuffix(block.Type, "PRIVATE KEY") {
			_, pkcs8 := x509.ParsePKCS8PrivateKey(block.Bytes)
			_, pkcs1 := x509.ParsePKCS1PrivateKey(block.Bytes)
			_, ec := x509.ParseECPrivateKey(block.Bytes)
			return pkcs8 == nil || pkcs1 == nil || ec == nil
		}
	}
	return false
}

// isCertificate reports whether the first certificate in a PEM file can be parsed.
func isCertificate(text []byte) bool {
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if block.Type == "CERTIFICATE" {
			_, err := x509.ParseCertificate(block.Bytes)
			return err == nil
		}
	}
	return false
}

func readPEM(path, what, remedy string) ([]byte, *Error) {
	text, err := os.ReadFile(path)
	if err != nil {
		reason := err
		if known, ok := errors.AsType[*fs.PathError](err); ok {
			reason = known.Err
		}
		if errors.Is(err, fs.ErrPermission) {
			remedy = "let this program's user or group read the file (in containers: group_add or fsGroup)"
		}
		fail := authErrorf("cannot read %s, %s (%v): %s", what, path, reason, remedy)
		fail.Err = err
		return nil, fail
	}
	return bytes.TrimPrefix(text, []byte("\xef\xbb\xbf")), nil // some editors add a byte order mark
}

// certificateURIs returns the mcomp URIs that identify a certificate's subject.
func certificateURIs(leaf *x509.Certificate) (names []string) {
	for _, uri := range leaf.URIs {
		if uri.Scheme == "mcomp" {
			names = append(names, uri.String())
		}
	}
	return names
}

func joinNames(names []string) string {
	if len(names) == 0 {
		return "something other than mcomp"
	}
	return strings.Join(names, " and ")
}

// verifyCertificate checks that a certificate chain is valid and belongs to this node.
func (n *node) verifyCertificate(presented []*x509.Certificate, authorities *x509.CertPool) *Error {
	leaf, now, number := presented[0], time.Now(), n.number
	if number < 0 { // accept any node of the grid
		number = 0
		fmt.Sscanf(strings.Join(certificateURIs(leaf), " "), "mcomp://"+n.grid.config.Grid+"/node/%d", &number)
	}
	clock := "and the clock of this machine says " + now.UTC().Format(clockForm)
	remedy := fmt.Sprintf("make a new one with 'mcomp cert node %d'", number)
	reject := func(format string, args ...any) *Error { return n.failf(Unauthenticated, nil, format, args...) }
	switch {
	case now.Before(leaf.NotBefore):
		return reject("the certificate of node %d is not valid before %s, %s: set the clock that is wrong", number,
			leaf.NotBefore.UTC().Format(clockForm), clock)
	case now.After(leaf.NotAfter):
		return reject("the certificate of node %d expired at %s, %s: %s, unless the clock is wrong", number,
			leaf.NotAfter.UTC().Format(clockForm), clock,
			remedy)
	}
	options := x509.VerifyOptions{Roots: authorities, Intermediates: x509.NewCertPool(), CurrentTime: now} // requires serverAuth by default
	var invalid x509.CertificateInvalidError
	for _, one := range presented[1:] {
		options.Intermediates.AddCert(one)
	}
	if _, err := leaf.Verify(options); errors.As(err, &invalid) && invalid.Reason == x509.IncompatibleUsage {
		return reject("its certificate may not be used by a node: its extended key usage must have serverAuth, or be absent: %s", remedy)
	} else if err != nil {
		fail := reject("its certificate was not issued by the authority of grid %q: %s where that authority's key is, "+
			"and see that %s is the same file as there",
			n.grid.config.Grid, remedy, n.grid.identity.ca)
		fail.Err = err
		return fail
	}
	for _, serial := range n.grid.config.revoked {
		if serial == leaf.SerialNumber.Text(16) {
			return reject("its certificate %s was revoked (security.revoked in mcomp.cfg): %s", serial, remedy)
		}
	}
	expected := fmt.Sprintf("mcomp://%s/node/%d", n.grid.config.Grid, number)
	if names := certificateURIs(leaf); len(names) != 1 || names[0] != expected {
		return reject("the certificate of %s answers there, not that of %s: compare the addresses in mcomp.cfg with the nodes' certificates, which "+
			"'mcomp cert node %d' makes", joinNames(names), expected, number)
	}
	return nil
}

// startTLS performs the TLS handshake if the grid is secured. All later traffic is encrypted.
func (c *conn) startTLS(ctx context.Context) *Error {
	id := c.node.grid.identity
	if id == nil {
		return nil
	}
	creds, fail := id.credentials()
	if fail != nil {
		return fail
	}
	socket := &tlsSocket{receiver: &c.receiver, TCPConn: c.socket.(*net.TCPConn)}
	socket.tls = tls.Client(socket, &tls.Config{
		MinVersion: tls.VersionTLS13, InsecureSkipVerify: true, DynamicRecordSizingDisabled: true, // verifyCertificate replaces the host name check
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return creds.certificate, nil },
		VerifyConnection: func(state tls.ConnectionState) error {
			if fail := c.node.verifyCertificate(state.PeerCertificates, creds.authorities); fail != nil {
				return fail
			}
			return nil
		},
	})
	if err := socket.tls.HandshakeContext(ctx); err != nil {
		return c.node.explainEnd(err)
	}
	socket.buffering = true
	c.tls = socket
	c.in.Reset(c.trackActivity(socket.tls))
	return nil
}

// explainTLS is like explainEnd for TLS errors. It returns nil for other errors.
func (n *node) explainTLS(err error) *Error {
	var known *Error
	var plain tls.RecordHeaderError
	var remote *net.OpError
	switch {
	case errors.As(err, &known):
		return known
	case errors.As(err, &plain):
		return n.failf(Unauthenticated, err,
			"it answers without TLS, and this grid is secured: its mcomp.cfg has no section security, or something else listens there")
	case !errors.As(err, &remote) || remote.Op != "remote error" || n.grid.identity == nil:
		return nil
	}
	alert := remote.Err.Error()
	for _, one := range []struct{ part, meaning string }{
		{"expired", "it has expired, or one of the two clocks is wrong"}, {"authority", "it was not issued by this grid's authority"},
		{"required", "none has arrived"}, {"revoked", "it was revoked"}, {"bad certificate", "it is not valid there: compare the clocks of both machines"},
		{"certificate", "it may not be used for this"}, {"access denied", "it is nobody's whom the node serves"},
	} {
		if strings.Contains(alert, one.part) {
			return n.failf(Unauthenticated, err, "the node refuses the certificate %s: %s. If need be, %s", n.grid.identity.cert, one.meaning, userRemedy)
		}
	}
	return n.failf(Unauthenticated, err, "TLS failed: %s", alert)
}

// A tlsSocket is a TLS connection that buffers encrypted records until flush. This sends many records in one system call, and lets a blocked write be
// interrupted, which would break a tls.Conn.
type tlsSocket struct {
	*net.TCPConn
	tls       *tls.Conn
	receiver  *receiver
	buffering bool // if set, writes are buffered; set after the handshake

	mu  sync.Mutex // guards out: tls.Conn also writes on its own
	out []byte
}

// Read supplies encrypted records to tls.Conn.
func (s *tlsSocket) Read(b []byte) (int, error) { return s.receiver.Read(b) }

// Write receives encrypted records from tls.Conn, and buffers them after the handshake.
func (s *tlsSocket) Write(b []byte) (int, error) {
	if !s.buffering {
		return s.TCPConn.Write(b)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.out = append(s.out, b...)
	return len(b), nil
}

// SetWriteDeadline ignores deadlines set by tls.Conn, since buffered writes never block.
func (s *tlsSocket) SetWriteDeadline(time.Time) error { return nil }

// flush sends the buffered records. Unsent bytes stay in the buffer.
func (s *tlsSocket) flush() error {
	s.mu.Lock()
	out := s.out
	s.out = nil
	s.mu.Unlock()
	n, err := s.TCPConn.Write(out)
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.out) == 0 {
		s.out = append(out[:0], out[n:]...)
	} else {
		s.out = append(append([]byte(nil), out[n:]...), s.out...)
	}
	return err
}

// send encrypts and sends frames, like net.Buffers.WriteTo. After an error, bytes counted as written may still be buffered.
func (s *tlsSocket) send(frames *net.Buffers) (written int64, err error) {
	for {
		for sealing := 0; len(*frames) > 0 && sealing < tlsBatchBytes; {
			next := &(*frames)[0]
			n := min(len(*next), tlsBatchBytes)
			if _, err = s.tls.Write((*next)[:n]); err != nil {
				return written, err
			}
			sealing += n
			written += int64(n)
			if *next = (*next)[n:]; len(*next) == 0 {
				*frames = (*frames)[1:]
			}
		}
		if err = s.flush(); err != nil || len(*frames) == 0 {
			return written, err
		}
	}
}

// trySend encrypts frames, and sends the records that the socket takes without blocking. Its results are as for conn.trySend.
func (s *tlsSocket) trySend(frames net.Buffers, to *sender) (rest net.Buffers, isSent bool) {
	for i, frame := range frames {
		if _, err := s.tls.Write(frame); err != nil {
			return frames[i:], false
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.out = append(s.out[:0], s.out[to.send([][]byte{s.out}):]...)
	return nil, len(s.out) == 0
}

// CloseWrite sends the TLS close alert and shuts down the sending side.
func (s *tlsSocket) CloseWrite() error {
	s.tls.CloseWrite()
	s.flush()
	return s.TCPConn.CloseWrite()
}

var _ io.Writer = (*tlsSocket)(nil)
