// SPDX-License-Identifier: Apache-2.0

// test/clients/CMakeLists.txt lists these tests by name.
//go:build !race

package mcomp

import (
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

const modulePath = "mcomp.internal/mcomp.git/clients/go"

// unoptimized is a flag for builds that cannot take the client from the build cache, because its path differs.
const unoptimized = "-gcflags=mcomp...=-N -l -dwarf=false"

// A project is a directory in which go builds a user's program, without network access.
type project struct {
	*testing.T
	folder string
	env    []string
}

func newProject(t *testing.T) *project {
	if os.Getenv("MCOMP_TEST_INSTALL") == "0" {
		t.Skip("$MCOMP_TEST_INSTALL is 0")
	}
	p := &project{T: t, folder: t.TempDir()}
	here, _ := os.Getwd()
	download := []string{"mod", "download", "all"} // includes test dependencies, which go mod tidy inspects
	for attempt := 1; attempt < 6 && exec.Command("go", download...).Run() != nil; attempt++ {
		time.Sleep(time.Second << attempt) // the network may fail for a while
	}
	p.run(here, "go", download...)
	downloads := strings.TrimSpace(p.run(".", "go", "env", "GOMODCACHE")) + "/cache/download"
	p.env = []string{"GOPROXY=file://" + filepath.ToSlash(downloads), "GOFLAGS=-mod=mod -modcacherw", "GOWORK=off", "GOTOOLCHAIN=local", "GOSUMDB=off"}
	return p
}

func (p *project) run(folder, name string, arguments ...string) string {
	p.Helper()
	command := exec.Command(name, arguments...)
	command.Dir = folder
	if !filepath.IsAbs(folder) {
		command.Dir = filepath.Join(p.folder, folder)
	}
	command.Env = append(os.Environ(), p.env...)
	out, err := command.CombinedOutput()
	if err != nil {
		p.Fatalf("%s %s: %v\n%s", name, strings.Join(arguments, " "), err, out)
	}
	return string(out)
}

// module writes a single-file module, with the checksums of the client's dependencies.
func (p *project) module(name, goMod, code string) {
	p.Helper()
	sums, err := os.ReadFile("go.sum")
	if err != nil {
		p.Fatal(err)
	}
	os.Mkdir(filepath.Join(p.folder, name), 0o777)
	for file, text := range map[string]string{"go.mod": "module example.com/" + name + "\ngo 1.27\n" + goMod, "go.sum": string(sums), name + ".go": code} {
		if err := os.WriteFile(filepath.Join(p.folder, name, file), []byte(text), 0o666); err != nil {
			p.Fatal(err)
		}
	}
}

// check checks a module as its author would. With -short it omits vet, which analyzes all dependencies again.
func (p *project) check(name string) {
	p.Helper()
	p.run(name, "go", "mod", "tidy")
	if !testing.Short() {
		p.run(name, "go", "vet", "./...")
	}
}

// publish commits the module's files to a local repository, and redirects git to it for the host in the module path.
func (p *project) publish() {
	p.Helper()
	if _, err := exec.LookPath("git"); err != nil {
		p.Skip("needs git")
	}
	to := filepath.Join(p.folder, "repository", "clients", "go")
	if err := os.MkdirAll(to, 0o777); err != nil {
		p.Fatal(err)
	}
	here, _ := os.Getwd()
	p.run(".", "cp", "-r", here+"/.", to)
	settings := [][2]string{{"url.file://" + p.folder + "/repository.insteadOf", "https://mcomp.internal/mcomp"}, {"http.proxy", "http://127.0.0.1:1"},
		{"user.name", "test"}, {"user.email", "test@example.com"}, {"commit.gpgsign", "false"}, {"tag.gpgsign", "false"}}
	for i, s := range settings {
		p.env = append(p.env, fmt.Sprintf("GIT_CONFIG_KEY_%d=%s", i, s[0]), fmt.Sprintf("GIT_CONFIG_VALUE_%d=%s", i, s[1]))
	}
	p.env = append(p.env, fmt.Sprintf("GIT_CONFIG_COUNT=%d", len(settings)), "GOPRIVATE=mcomp.internal", "GOMODCACHE="+p.folder+"/cache")
	for _, arguments := range []string{"init -q", "add -A", "commit -q -m all", "tag clients/go/v0.1.0"} {
		p.run("repository", "git", strings.Fields(arguments)...)
	}
}

// cachedDependencies returns replace directives that keep the client's dependencies in their usual directories. They
// would be compiled again in the private module cache that publish sets up. Call it before publish.
func (p *project) cachedDependencies() string {
	here, _ := os.Getwd()
	return p.run(here, "go", "list", "-mod=readonly", "-m", "-f", `replace {{.Path}} => {{printf "%q" .Dir}}`,
		"github.com/klauspost/compress", "google.golang.org/protobuf")
}

// readmeProgram returns the first program in the README.
func readmeProgram(t *testing.T) string {
	text, err := os.ReadFile("README.md")
	if err != nil {
		t.Fatal(err)
	}
	_, program, _ := strings.Cut(string(text), "```go\npackage main")
	program, _, _ = strings.Cut(program, "```")
	return "package main" + program
}

// A program uses the client both directly and through a library. Neither replaces the client: it is fetched with git.
func TestFromGit(t *testing.T) {
	p := newProject(t)
	dependencies := p.cachedDependencies()
	p.publish()
	p.module("library", "require "+modulePath+" v0.1.0\n"+dependencies,
		"package library\nimport mcomp \""+modulePath+"\"\ntype Lock struct{ Grid *mcomp.Grid }\n")
	p.check("library")
	p.module("program", "require example.com/library v0.0.0\nreplace example.com/library => ../library\n"+dependencies,
		strings.Replace(readmeProgram(t), "import (", "import (\n_ \"example.com/library\"", 1))
	p.check("program")
	s, _ := serve(t, 1, "2MiB") // on the shared grid, the program's dictionary would take addresses that other tests write
	p.env = append(p.env, "MCOMP_CONFIG="+s.Config)
	if out := p.run("program", "go", "run", unoptimized, "."); !strings.HasPrefix(out, "hello, visitor ") {
		t.Error(out)
	}
	p.useSecuredGrid(dependencies)
}

// useSecuredGrid runs a program that is configured only by a connection string.
func (p *project) useSecuredGrid(goMod string) {
	code, err := os.ReadFile("testdata/secured.go")
	check(p, err)
	p.module("secured", goMod, string(code))
	p.run("secured", "go", "get", modulePath+"@v0.1.0")
	s, g := serveWith(p.T, `{"nodes": 2, "segment_size": "8MiB", "tls": true}`)
	text := "mcomp://" + g.config.Nodes[1] + "/" + g.config.Grid + "?timeout=5min&connect_timeout=5min"
	for _, option := range []string{"ca", "cert", "key"} {
		variable := "MCOMP_" + strings.ToUpper(option)
		text += "&" + option + "=" + strings.ReplaceAll(url.QueryEscape(s.Environment[variable]), "+", "%20")
		p.env = append(p.env, variable+"=")
	}
	p.env = append(p.env, "MCOMP_CONFIG=")
	if out := p.run("secured", "go", "run", unoptimized, ".", text); out != "all is well\n" {
		p.Error(out)
	}
}

// A program can import the module as "mcomp".
func TestOldPath(t *testing.T) {
	here, _ := os.Getwd()
	p := newProject(t)
	p.module("program", "require mcomp v0.1.0\nreplace mcomp => "+here+"\n", `package main

import "mcomp"

func main() { print(mcomp.NotFound.Error()) }
`)
	p.check("program")
	if out := p.run("program", "go", "run", unoptimized, "."); out != "NOT_FOUND" {
		t.Error(out)
	}
}

// A program may define messages with the same names as the client's, for example from a copy of proto/*.proto.
// This one uses the client from a local directory.
func TestOwnMessages(t *testing.T) {
	here, _ := os.Getwd()
	p := newProject(t)
	code, err := os.ReadFile("testdata/own.go")
	if err != nil {
		t.Fatal(err)
	}
	p.module("program", "require "+modulePath+" v0.1.0\nreplace "+modulePath+" => "+here+"\n", string(code))
	p.check("program")
	if out := p.run("program", "go", "run", "."); out != "" {
		t.Error(out)
	}
}

// The examples are a separate package because they import the client by its module path, which would break "go mod tidy" in programs that use another path.
func TestExamples(t *testing.T) {
	s, _ := serve(t, 3, "2MiB")
	command := exec.Command("go", "test", "-count=1", "-vet=off", "-v", "./examples")
	command.Env = append(os.Environ(), "MCOMP_EXAMPLES=1", "MCOMP_CONFIG="+s.Config)
	out, err := command.CombinedOutput()
	if err != nil || strings.Count(string(out), "--- PASS: Example") < 5 {
		t.Errorf("%v\n%s", err, out)
	}
}
