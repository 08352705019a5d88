// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"bufio"
	"bytes"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"reflect"
	"strconv"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protodelim"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
)

const vectors = "../../test/compat/vectors"

// load reads the cases of a file of conformance vectors, whose form test/compat/vectors/README.md tells.
func load[T any](t *testing.T, name string) []T {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(vectors, name))
	if err != nil {
		t.Fatal(err)
	}
	var file struct{ Cases []T }
	if err := json.Unmarshal(text, &file); err != nil {
		t.Fatal(err)
	}
	return file.Cases
}

// A hexBytes is written like "00*4096+ff".
type hexBytes []byte

func (b *hexBytes) UnmarshalJSON(text []byte) error {
	*b = []byte{}
	for _, part := range strings.Split(strings.Trim(string(text), `"`), "+") {
		digits, times, repeated := strings.Cut(part, "*")
		count := 1
		if repeated {
			count, _ = strconv.Atoi(times)
		}
		piece, err := hex.DecodeString(digits)
		if err != nil {
			return err
		}
		*b = append(*b, bytes.Repeat(piece, count)...)
	}
	return nil
}

func TestURLVectors(t *testing.T) {
	type says struct {
		Addresses        []string
		Grid             string
		ClientName       string `json:"client_name"`
		TimeoutMs        int64  `json:"timeout_ms"`
		ConnectTimeoutMs int64  `json:"connect_timeout_ms"`
		CA, Cert, Key    string
	}
	for _, c := range load[struct {
		Name, URL, Error string
		Ok               says
	}](t, "url.json") {
		config, err := parseURL(c.URL, "url")
		if c.Error != "" {
			var fail *Error
			if !errors.As(err, &fail) || fail.Status != InvalidArgument || fail.Text != "url: "+c.Error {
				t.Errorf("%s: %v, want %s", c.Name, err, c.Error)
			}
			continue
		}
		if err != nil {
			t.Errorf("%s: %v", c.Name, err)
			continue
		}
		found := says{config.Nodes, config.Grid, config.Client, config.Timeout.Milliseconds(), config.ConnectTimeout.Milliseconds(), config.files.ca,
			config.files.cert, config.files.key}
		if !reflect.DeepEqual(found, c.Ok) {
			t.Errorf("%s: %+v, want %+v", c.Name, found, c.Ok)
		}
	}
}

func TestConfigVectors(t *testing.T) {
	type address struct {
		Host string
		Port int
	}
	type wanted struct {
		Grid                    string
		SegmentSize             uint64 `json:"segment_size,string"`
		Nodes                   int
		Addresses               []address
		SnapshotAddresses       []*address `json:"snapshot_addresses"`
		SecondAddresses         []*address `json:"second_addresses"`
		SecondSnapshotAddresses []*address `json:"second_snapshot_addresses"`
		MaxMessage              uint64     `json:"max_message,string"`
		CA                      string
		AddedNodes              [][4]string `json:"added_nodes"`
	}
	for _, c := range load[struct {
		Name, File string
		Ok, Client *wanted
		Error      struct {
			Line     int
			Contains []string
		}
	}](t, "config.json") {
		if c.Client != nil { // what is wrong concerns servers only
			c.Ok = c.Client
		}
		path := filepath.Join(vectors, c.File)
		config, err := ReadConfig(path)
		join := func(a *address) string {
			if a == nil {
				return ""
			}
			return net.JoinHostPort(a.Host, strconv.Itoa(a.Port))
		}
		switch {
		case c.Ok != nil && err != nil:
			t.Errorf("%s: %v", c.Name, err)
		case c.Ok != nil:
			if config.Grid != c.Ok.Grid || config.SegmentSize != c.Ok.SegmentSize || len(config.Nodes) != c.Ok.Nodes || config.MaxMessage != c.Ok.MaxMessage {
				t.Errorf("%s: %+v, want %+v", c.Name, config, c.Ok)
			}
			if ca := c.Ok.CA; ca != "" {
				if !filepath.IsAbs(ca) {
					ca, _ = filepath.Abs(filepath.Join(vectors, "config", ca))
				}
				c.Ok.CA = ca
			}
			if config.CA != "" && !filepath.IsAbs(config.CA) || filepath.Clean("/"+config.CA) != filepath.Clean("/"+c.Ok.CA) {
				t.Errorf("%s: CA %q, want %q", c.Name, config.CA, c.Ok.CA)
			}
			var added []NodeConfig
			for _, a := range c.Ok.AddedNodes {
				added = append(added, NodeConfig{a[0], a[1], a[2], a[3]})
			}
			if fmt.Sprintf("%q", config.AddedNodes) != fmt.Sprintf("%q", added) {
				t.Errorf("%s: added nodes %q, want %q", c.Name, config.AddedNodes, added)
			}
			for i := range c.Ok.Addresses {
				if config.Nodes[i] != join(&c.Ok.Addresses[i]) {
					t.Errorf("%s: node %d is %s, want %s", c.Name, i, config.Nodes[i], join(&c.Ok.Addresses[i]))
				}
			}
			for _, list := range []struct {
				name  string
				found []string
				want  []*address
			}{{"snapshot process", config.SnapshotAddresses, c.Ok.SnapshotAddresses}, {"second process", config.SecondAddresses, c.Ok.SecondAddresses},
				{"second snapshot process", config.SecondSnapshotAddresses, c.Ok.SecondSnapshotAddresses}} {
				for i, want := range list.want {
					if list.found[i] != join(want) {
						t.Errorf("%s: %s %d is %q, want %q", c.Name, list.name, i, list.found[i], join(want))
					}
				}
			}
		case err == nil:
			t.Errorf("%s: no error", c.Name)
		default:
			if line := path + ":" + strconv.Itoa(c.Error.Line) + ": "; !strings.Contains(err.Error(), line) {
				t.Errorf("%s: %v, want line %d", c.Name, err, c.Error.Line)
			}
			for _, word := range append(c.Error.Contains, "mcomp config check") {
				if !strings.Contains(strings.ToLower(err.Error()), strings.ToLower(word)) {
					t.Errorf("%s: %v, want %q in it", c.Name, err, word)
				}
			}
		}
	}
}

func TestSplitVectors(t *testing.T) {
	for _, c := range load[struct {
		Name        string
		SegmentSize uint64 `json:"segment_size,string"`
		Nodes       int
		MaxMessage  uint64 `json:"max_message,string"`
		Address     uint64 `json:",string"`
		Length      uint64 `json:",string"`
		Error       string
		Pieces      []struct {
			Node                    int
			Address, Length, Offset uint64 `json:",string"`
		}
	}](t, "split.json") {
		g := &Grid{config: Config{SegmentSize: c.SegmentSize}}
		for i := 0; i < c.Nodes; i++ {
			g.nodes = append(g.nodes, &node{number: i})
		}
		if g.holds(c.Address, c.Length) == (c.Error != "") {
			t.Errorf("%s: it is in the grid: %v", c.Name, g.holds(c.Address, c.Length))
		}
		if c.Error != "" {
			continue
		}
		for _, s := range g.split(nil, []Item{Read(c.Address, make([]byte, c.Length))}) {
			for len(s.parts) > 0 {
				var p piece
				s.parts = p.take(s.parts, 1, uint64(c.MaxMessage), 0)
				got, want := p.parts[0], c.Pieces[0]
				if s.node.number != want.Node || got.address != want.Address || got.length() != want.Length || got.address-c.Address != want.Offset {
					t.Errorf("%s: node %d, %d bytes at %d; want %+v", c.Name, s.node.number, got.length(), got.address, want)
				}
				c.Pieces = c.Pieces[1:]
			}
		}
		if len(c.Pieces) > 0 {
			t.Errorf("%s: %d pieces are missing", c.Name, len(c.Pieces))
		}
	}
}

func TestFrameVectors(t *testing.T) {
	for _, c := range load[struct {
		Name, Direction, Error string
		Hex                    hexBytes
		Message                json.RawMessage
		Canonical, Exotic      bool
		Limit                  int64 `json:",string"`
	}](t, "frames.json") {
		message, want := proto.Message(new(pbRequest)), proto.Message(new(pbRequest))
		if c.Direction == "response" {
			message, want = new(pbResponse), new(pbResponse)
		}
		limit := protodelim.UnmarshalOptions{MaxSize: -1, UnmarshalOptions: proto.UnmarshalOptions{DiscardUnknown: true}}
		if c.Limit > 0 {
			limit.MaxSize = c.Limit
		}
		err := limit.UnmarshalFrom(bufio.NewReader(bytes.NewReader(c.Hex)), message)
		if c.Error != "" {
			var long *protodelim.SizeTooLargeError
			truncated := errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF)
			if err == nil || truncated != (c.Error == "truncated") || errors.As(err, &long) != (c.Error == "too_long") {
				t.Errorf("%s: %v, want %s", c.Name, err, c.Error)
			}
			continue
		}
		if wrong := protojson.Unmarshal(c.Message, want); wrong != nil || err != nil || !proto.Equal(message, want) {
			t.Errorf("%s: %v (%v), want %v (%v)", c.Name, message, err, want, wrong)
		}
		var frame bytes.Buffer
		protodelim.MarshalTo(&frame, want)
		if c.Canonical && !bytes.Equal(frame.Bytes(), c.Hex) {
			t.Errorf("%s: %x, want %x", c.Name, frame.Bytes(), c.Hex)
		}
		checkOwnCode(t, c.Name, c.Hex, want, c.Canonical)
	}
}

// checkOwnCode holds what is encoded and decoded without generated code against it.
func checkOwnCode(t *testing.T, name string, frame []byte, message proto.Message, canonical bool) {
	switch m := message.(type) {
	case *pbRequest:
		var op, data []byte
		if r := m.GetRead(); r.GetLength() > 0 {
			op = appendRead(appendEpoch(nil, m.RegionEpoch), r.Address, r.Length)
		} else if w := m.GetWrite(); len(w.GetData()) > 0 {
			op, data = appendWrite(appendEpoch(nil, m.RegionEpoch), w.Address, uint64(len(w.Data))), w.Data
		}
		if made := append(appendFrame(nil, m.Id, uint64(m.TimeoutMs), op, len(data)), data...); op != nil && m.Id > 0 && canonical && !bytes.Equal(made, frame) {
			t.Errorf("%s: our own code makes %x, want %x", name, made, frame)
		}
	case *pbResponse:
		body, _ := protowire.ConsumeBytes(frame)
		id, at, ok := readAnswer(body, len(body))
		plain := m.GetRead() != nil && len(m.GetRead().Data) > 0 && m.Status == pbStatus_STATUS_OK && m.Id > 0 && m.Message == ""
		if ok && (id != m.Id || !bytes.Equal(body[at:], m.GetRead().GetData())) || canonical && ok != plain {
			t.Errorf("%s: our own code finds %v, id %d, %x", name, ok, id, body[at:])
		}
	}
}

func TestSnapshotVectors(t *testing.T) {
	type span struct {
		Address, Length uint64 `json:",string"`
		Hex             hexBytes
	}
	for _, c := range load[struct {
		Name, File, Damage  string
		Header              json.RawMessage
		Chunks              uint64
		Ranges, Sound, Lost []span
		OutOfRange          []span `json:"out_of_range"`
	}](t, "snapshot.json") {
		s, err := OpenSnapshot(filepath.Join(vectors, c.File))
		if err == nil {
			err = s.Verify()
		}
		if c.Damage == "" && err != nil || c.Damage != "" && (!errors.Is(err, DataLoss) || !strings.Contains(err.Error(), "damaged "+c.Damage)) {
			t.Errorf("%s: %v, want damage: %q", c.Name, err, c.Damage)
		}
		if s == nil {
			continue
		}
		if c.Header != nil {
			header, want := proto.Clone(s.Header()).(*SnapshotHeader), new(SnapshotHeader)
			header.Padding = nil
			header.ProtoReflect().SetUnknown(nil)
			if err := protojson.Unmarshal(c.Header, want); err != nil || !proto.Equal(header, want) || s.index.Chunks != c.Chunks {
				t.Errorf("%s: %v, %d chunks; want %v, %d (%v)", c.Name, header, s.index.Chunks, want, c.Chunks, err)
			}
		}
		for _, r := range append(c.Ranges, c.Sound...) {
			into := bytes.Repeat([]byte{0x5a}, int(r.Length))
			if _, err := s.ReadAt(into, int64(r.Address)); err != nil || !bytes.Equal(into, r.Hex) {
				t.Errorf("%s: %d bytes at %d: %v, or other bytes than there should be", c.Name, r.Length, r.Address, err)
			}
		}
		for _, r := range append(c.OutOfRange, c.Lost...) {
			if _, err := s.ReadAt(make([]byte, r.Length), int64(r.Address)); err == nil {
				t.Errorf("%s: %d bytes at %d can be read", c.Name, r.Length, r.Address)
			}
		}
		s.Close()
	}
}

func TestSettingsOfServersAreIgnored(t *testing.T) {
	_, err := parseConfig(`grid = "g"  segment_size = "1MiB"  nodes = 1  trusted_network = true  node 0 { address = "127.0.0.1:7100" }`)
	check(t, err)
}

func TestNoConfiguration(t *testing.T) {
	if _, err := os.Stat("/etc/mcomp/mcomp.cfg"); err == nil {
		t.Skip("there is an /etc/mcomp/mcomp.cfg")
	}
	here, _ := os.Getwd()
	defer os.Chdir(here)
	os.Chdir(t.TempDir())
	t.Setenv("MCOMP_CONFIG", "")
	_, err := ReadConfig("")
	if err == nil || !strings.Contains(err.Error(), "$MCOMP_CONFIG (not set), ./mcomp.cfg and /etc/mcomp/mcomp.cfg") {
		t.Errorf("%v does not name all places that were looked at", err)
	}
}
