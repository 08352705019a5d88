// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// certificates holds the certificates of the single-node grid "fake".
type certificates struct {
	node   *tls.Config
	client *tls.Certificate
}

func makeCertificates(t *testing.T) *certificates {
	folder := filepath.Join(t.TempDir(), "tls")
	if text, err := exec.Command("python3", "../../test/lib/certificates.py", folder, "fake", "1", "admin/me").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, text)
	}
	load := func(name string) tls.Certificate {
		pair, err := tls.LoadX509KeyPair(filepath.Join(folder, name+".crt"), filepath.Join(folder, name+".key"))
		if err != nil {
			t.Fatal(err)
		}
		return pair
	}
	authority, err := os.ReadFile(filepath.Join(folder, "ca.crt"))
	if err != nil {
		t.Fatal(err)
	}
	client, pool := load("admin-me"), x509.NewCertPool()
	pool.AppendCertsFromPEM(authority)
	return &certificates{client: &client, node: &tls.Config{
		Certificates: []tls.Certificate{load("node-0")}, ClientCAs: pool, ClientAuth: tls.RequireAndVerifyClientCert, MinVersion: tls.VersionTLS13,
	}}
}

// Renewed certificate files are loaded as soon as they are usable.
func TestCertificateRenewal(t *testing.T) {
	folder := filepath.Join(t.TempDir(), "tls")
	if text, err := exec.Command("python3", "../../test/lib/certificates.py", folder, "fake", "1", "user/ana", "user/bo").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, text)
	}
	own := filepath.Join(folder, "user-ana")
	t.Setenv("MCOMP_CA", "")
	t.Setenv("MCOMP_CERT", own+".crt")
	t.Setenv("MCOMP_KEY", own+".key")
	config := Config{Grid: "fake", CA: filepath.Join(folder, "ca.crt")}
	id, fail := config.identity()
	if fail != nil {
		t.Fatal(fail)
	}
	first := id.current
	expect := func(when, want string) {
		t.Helper()
		if now, fail := id.credentials(); fail != nil || certificateURIs(now.leaf)[0] != want {
			t.Errorf("%s: %v, %v; want %s", when, now, fail, want)
		}
	}
	replace := func(ending string) {
		text, err := os.ReadFile(filepath.Join(folder, "user-bo"+ending))
		if err == nil {
			err = os.WriteFile(own+ending, append(text, '\n'), 0o600)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	if now, _ := id.credentials(); now != first {
		t.Error("the same files were read again")
	}
	replace(".crt")
	expect("with a new certificate and the old key", "mcomp://fake/user/ana")
	for key, want := range map[string]string{own + ".key": "belongs to another certificate", own + ".crt": "no private key"} {
		if _, fail := (&identity{cert: own + ".crt", key: key}).loadPair(); fail == nil || !strings.Contains(fail.Text, want) {
			t.Errorf("%s: %v, want %q", key, fail, want)
		}
	}
	replace(".key")
	expect("with both", "mcomp://fake/user/bo")
}

// Certificate files saved by Windows editors are accepted.
func TestWindowsCertificateFiles(t *testing.T) {
	s, _ := serveWith(t, `{"nodes": 1, "tls": true}`)
	for name, path := range s.Environment {
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		path = filepath.Join(t.TempDir(), name)
		if err = os.WriteFile(path, []byte("\ufeff"+strings.ReplaceAll(string(text), "\n", "\r\n")), 0o600); err != nil {
			t.Fatal(err)
		}
		t.Setenv(name, path)
	}
	if err := open(t, s.Config).Read(patient(t), 0, make([]byte, 1)); err != nil {
		t.Error(err)
	}
}

// plainAndSecured runs a test without TLS and with it.
func plainAndSecured(t *testing.T, test func(*testing.T, *certificates)) {
	t.Run("plain", func(t *testing.T) { test(t, nil) })
	t.Run("secured", func(t *testing.T) { test(t, makeCertificates(t)) })
}

// Runs all test vectors that involve no waiting over TLS.
func TestPlayVectorsWithTLS(t *testing.T) {
	playVectors(t, strings.Replace(abilities, "timeouts", "", 1), "--tls")
}

// Checks the invalid certificates and expected errors listed in test/compat/vectors/untrusted.py.
func TestUntrusted(t *testing.T) {
	host, err := startHelper(vectors + "/untrusted.py")
	if err != nil {
		t.Fatal(err)
	}
	var cases []struct {
		Name, Config string
		Environment  map[string]string
		Contains     []string
	}
	if err := host.answers.Decode(&cases); err != nil {
		t.Fatal(err)
	}
	for _, c := range cases {
		t.Run(c.Name, func(t *testing.T) {
			for name, value := range c.Environment {
				t.Setenv(name, value)
			}
			g, err := Open(patient(t), c.Config)
			if err == nil {
				g.Close()
			}
			if !errors.Is(err, Unauthenticated) {
				t.Fatalf("%v, want %v", err, Unauthenticated)
			}
			for _, word := range c.Contains {
				if !strings.Contains(strings.ToLower(err.Error()), strings.ToLower(word)) {
					t.Errorf("%v; want %q", err, word)
				}
			}
			t.Log(err)
		})
	}
	if err := host.end(); err != nil {
		t.Error(err)
	}
}
