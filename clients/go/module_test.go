// SPDX-License-Identifier: Apache-2.0

//go:build !race

package mcomp

import (
	"bytes"
	"go/format"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// The committed messages are those of proto/*.proto.
func TestGeneratedCode(t *testing.T) {
	if _, err := exec.LookPath("protoc"); err != nil {
		t.Skip("needs protoc (Debian: protobuf-compiler)")
	}
	folder := t.TempDir()
	if out, err := exec.Command("go", "run", "./internal/generate", folder).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	comments := regexp.MustCompile(`(?m)\s*//.*$`) // as the version of protoc is
	names, _ := filepath.Glob("*.pb.go")
	for _, name := range names {
		made, err := os.ReadFile(filepath.Join(folder, name))
		if err != nil {
			t.Fatal(err)
		}
		committed, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		if !bytes.Equal(comments.ReplaceAll(made, nil), comments.ReplaceAll(committed, nil)) {
			t.Errorf("%s is not what proto/*.proto gives: run go generate", name)
		}
	}
}

func TestFormat(t *testing.T) {
	files, _ := filepath.Glob("*.go")
	for _, name := range files {
		if strings.HasSuffix(name, ".pb.go") {
			continue
		}
		text, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		if formatted, err := format.Source(text); err != nil || !bytes.Equal(text, formatted) {
			t.Errorf("gofmt -w %s, please (%v)", name, err)
		}
	}
}

// go doc shows what users call, and no methods of generated code.
func TestDocumentation(t *testing.T) {
	out, err := exec.Command("go", "doc", "-all", ".").CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	for _, word := range []string{"ProtoReflect", "protobuf:", "func (x *"} {
		if bytes.Contains(out, []byte(word)) {
			t.Errorf("%q is in it", word)
		}
	}
	if !bytes.Contains(out, []byte("TransactionsCommitted ")) {
		t.Error("the fields of StatusResult are not")
	}
}
