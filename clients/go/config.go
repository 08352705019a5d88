// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/big"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"time"
	"unicode"
)

const (
	pageBytes   = 4096
	nodesMax    = 256
	gridMax     = 1<<63 - 1 // bytes
	configBytes = 1 << 20   // of a file
	messageMin  = 4096
	messageMax  = 1 << 30
	messageMost = 4 << 20 // unless the configuration says otherwise
	pathBytes   = 4095    // at most
	usualCA     = "tls/ca.crt"
	clientBytes = 64 // of a client's name

	clientPrefix = "mcomp-go " // of one that only tells the program
)

// A Config describes a grid. ReadConfig takes it from the file that the servers read, too.
type Config struct {
	Grid              string   // its name
	SegmentSize       uint64   // bytes that each node contributes
	Nodes             []string // "host:port" of each node's server
	SnapshotAddresses []string // the same of their snapshot processes, "" where there is none; may be nil
	SecondAddresses   []string // of the nodes' second servers, where a grid keeps two copies of each byte, "" where there is none; may be nil
	MaxMessage        uint64   // bytes of the largest atomic request; 0: 4 MiB. Never more than SegmentSize
	CA                string   // file with the certificate of the grid's authority; with it all connections have TLS. "": the grid has none
	Client            string   // name of this client in the servers' logs and in `mcomp clients`; "": one that tells the program

	SecondSnapshotAddresses []string // of the snapshot processes beside these second servers, "" where there is none; may be nil

	// AddedNodes are the nodes after those in Nodes, whether or not they have joined. They are optional: a Grid learns of added nodes when it needs them.
	AddedNodes []NodeConfig `json:",omitempty"`

	Hooks []Hook `json:"-"` // see what the Grid does, from its first connection on

	// With SameMemory, a node that has lost its memory since this client first reached it, and so all that was written there, is refused: FailedPrecondition.
	// Else it is used, with its zeros.
	SameMemory bool

	// With RetryWrites, Write, Region.Write and Multi also send again what was sent on a connection that is lost now, as they do with reads. That is for bytes
	// that nobody else writes meanwhile: a repetition may undo what others have written since, and the first one may still happen after it.
	RetryWrites bool

	// UnprotectStructures allows writes by address inside dictionaries, queues and logs.
	UnprotectStructures bool `json:",omitempty"`

	// LenientNames allows names that can reach the data of another name, such as stored spellings.
	LenientNames bool `json:",omitempty"`

	// Dictionaries, queues and logs refuse a value that would not be read back unchanged in every language, such as a string that is not UTF-8, or a struct
	// without exported fields. With LenientValues, they convert it as encoding/json does.
	LenientValues bool `json:",omitempty"`

	// Deprecated: StrictValues has no effect. Values are strict unless LenientValues is set.
	StrictValues bool `json:",omitempty"`

	// With Lazy, Open does not wait for a node, so a program can start during an outage. It still waits if SegmentSize is 0, as with a connection string.
	Lazy bool `json:",omitempty"`

	// Timeout is for calls whose context has no deadline; 0: they wait as long as it takes, as do in any case those that wait for locks and jobs, and those that
	// take, fetch or restore snapshots. The time that a call is told to wait for compares, or for entries of a log, is added to it. While a call
	// waits behind a burst of others, it restarts whenever one of those succeeds.
	Timeout        time.Duration
	ConnectTimeout time.Duration // of one attempt to connect; 0: 2 s

	files   urlFiles
	origin  configOrigin
	revoked []string // serial numbers in security.revoked, in lower case and without colons or leading zeros

	// Of a secured grid: what this client shows, and whose certificates it believes. nil: the files that $MCOMP_CERT and $MCOMP_KEY name, else GRID.crt and
	// GRID.key in ~/.config/mcomp; and the file that $MCOMP_CA names, else CA. With one of these fields all connections have TLS, too.
	Certificate *tls.Certificate `json:"-"`
	Authorities *x509.CertPool   `json:"-"`
}

// A NodeConfig has the "host:port" addresses of one node, as in its section of mcomp.cfg. All but Address may be "".
type NodeConfig struct {
	Address, SnapshotAddress, SecondAddress, SecondSnapshotAddress string
}

// fields returns the addresses in the order of nodeKeys.
func (n *NodeConfig) fields() []*string {
	return []*string{&n.Address, &n.SnapshotAddress, &n.SecondAddress, &n.SecondSnapshotAddress}
}

// initialNode returns the addresses of one of Nodes.
func (c *Config) initialNode(number int) (n NodeConfig) {
	for i, list := range [][]string{c.Nodes, c.SnapshotAddresses, c.SecondAddresses, c.SecondSnapshotAddresses} {
		if number < len(list) {
			*n.fields()[i] = list[number]
		}
	}
	return n
}

// ReadConfig reads a mcomp.cfg. The path "" stands for $MCOMP_CONFIG, else ./mcomp.cfg, else /etc/mcomp/mcomp.cfg. What concerns only the servers is ignored,
// whatever it is.
func ReadConfig(path string) (*Config, error) {
	usual := path == "" && os.Getenv("MCOMP_CONFIG") == ""
	if path == "" {
		path = usualPath()
	}
	file, err := os.Open(path)
	if usual && errors.Is(err, fs.ErrNotExist) {
		err = fmt.Errorf("no configuration: looked at $MCOMP_CONFIG (not set), ./mcomp.cfg and /etc/mcomp/mcomp.cfg: %w", err)
	}
	if err != nil {
		return nil, &Error{Op: "config", Status: NotFound, Node: -1, Text: err.Error(), Err: err}
	}
	defer file.Close()
	text, err := io.ReadAll(io.LimitReader(file, configBytes+1))
	if err == nil && len(text) > configBytes {
		err = fmt.Errorf("%s is longer than 1 MiB: is this a mcomp.cfg?", path)
	}
	if err != nil {
		return nil, &Error{Op: "config", Status: InvalidArgument, Node: -1, Text: err.Error(), Err: err}
	}
	config, err := parseConfig(string(text))
	if err == nil && config.CA != "" {
		config.CA, err = besideFile(path, config.CA)
	}
	if err == nil {
		config.origin.path, _ = filepath.Abs(path) // without it, the file is not reread
		config.origin.addresses = config.listAddresses()
		return config, nil
	}
	var wrong *mistake
	if errors.As(err, &wrong) && wrong.line > 0 {
		path = fmt.Sprintf("%s:%d", path, wrong.line)
	}
	return nil, &Error{Op: "config", Status: InvalidArgument, Node: -1, Text: path + ": " + err.Error() + "; for details, run 'mcomp config check'"}
}

// besideFile returns what a relative path in a file means, as an absolute one: programs may go to another folder. Nothing lies beside a pipe.
func besideFile(file, path string) (string, error) {
	if filepath.IsAbs(path) {
		return path, nil
	}
	if !strings.HasPrefix(file, "/dev/") && !strings.HasPrefix(file, "/proc/") {
		path = file[:strings.LastIndex(file, "/")+1] + path
	}
	if filepath.IsAbs(path) {
		return path, nil
	}
	folder, err := os.Getwd()
	return folder + "/" + path, err
}

func usualPath() string {
	if path := os.Getenv("MCOMP_CONFIG"); path != "" {
		return path
	}
	if _, err := os.Stat("mcomp.cfg"); err == nil {
		return "mcomp.cfg"
	}
	return "/etc/mcomp/mcomp.cfg"
}

// parseConfig reads a file's text. Its errors are mistakes.
func parseConfig(text string) (*Config, error) {
	if !strings.Contains(text, "\n") {
		text = strings.ReplaceAll(text, "\r", "\n") // lines as old Macs end them
	}
	settings, err := readSettings(text)
	if err != nil {
		return nil, err
	}
	c := new(Config)
	given := map[string]setting{}
	for _, s := range settings {
		if first, twice := given[s.name]; twice {
			return nil, wrongAt(s.line, "%s is given twice, first on line %d", s.name, first.line)
		}
		given[s.name] = s
		if wrong := c.set(s); wrong != "" {
			return nil, wrongAt(s.line, "%s = %q %s", s.name, s.value, wrong)
		}
	}
	for _, name := range configKeys[""] {
		if _, there := given[name]; !there {
			return nil, wrongAt(strings.Count(strings.TrimSuffix(text, "\n"), "\n")+1, "%s is missing: a grid needs grid, segment_size and nodes", name)
		}
	}
	if err = c.readAddedNodes(settings, given); err != nil {
		return nil, err
	}
	for i := range c.Nodes {
		name := fmt.Sprintf("node %d", i)
		if _, there := given[name]; !there {
			return nil, wrongAt(given["nodes"].line, "there is no %s: add %s { address = \"HOST:PORT\" }, or correct nodes", name, name)
		}
		c.Nodes[i] = given[name+" address"].value
		c.SnapshotAddresses[i] = given[name+" snapshot_address"].value
		for key, list := range map[string]*[]string{"second_address": &c.SecondAddresses, "second_snapshot_address": &c.SecondSnapshotAddresses} {
			if second, there := given[name+" "+key]; there {
				if *list == nil {
					*list = make([]string, len(c.Nodes))
				}
				(*list)[i] = second.value
			}
		}
	}
	name, wrong := c.check()
	for ; wrong != "" && given[name].line == 0 && strings.Contains(name, " "); name = name[:strings.LastIndex(name, " ")] {
		// what is missing in a section is told with the line of the section
	}
	if wrong != "" {
		return nil, wrongAt(given[name].line, "%s", wrong)
	}
	return c, nil
}

// readAddedNodes checks the numbers of all nodes' sections, and fills AddedNodes.
func (c *Config) readAddedNodes(settings []setting, given map[string]setting) error {
	section := func(number int) string { return fmt.Sprint("added_node ", number) }
	for number := len(c.Nodes); given[section(number)].line > 0; number++ {
		var added NodeConfig
		for i, field := range added.fields() {
			*field = given[section(number)+" "+nodeKeys[i]].value
		}
		c.AddedNodes = append(c.AddedNodes, added)
	}
	initial, listed := len(c.Nodes), len(c.Nodes)+len(c.AddedNodes)
	for _, s := range settings {
		var kind string
		var number int
		_, err := fmt.Sscanf(s.name, "%s %d", &kind, &number)
		switch {
		case err != nil:
		case kind == "node" && number >= initial:
			return wrongAt(s.line, "%s is outside a grid of %d nodes, which are numbered from 0. To add it to a grid that has data, write %s instead", s.name,
				initial, section(number))
		case kind == "added_node" && number < initial:
			return wrongAt(s.line, "%s is among the first %d nodes: nodes does not count added nodes, so keep the value that the grid began with", s.name, initial)
		case kind == "added_node" && number >= listed:
			return wrongAt(s.line, "%s leaves a gap, since there is no %s: number the added nodes from %d on, in order", s.name, section(listed), initial)
		}
	}
	return nil
}

// set takes the value of what is more than an address. It returns what is wrong with it.
func (c *Config) set(s setting) (wrong string) {
	var err error
	switch s.name {
	case "grid":
		c.Grid = s.value
	case "segment_size":
		c.SegmentSize, err = parseSize(s.value)
	case "security":
		c.CA = usualCA
	case "security ca":
		if s.value == "" || strings.ContainsRune("~$", rune(s.value[0])) || len(s.value) > pathBytes {
			return "is no path of a file: write the whole path, or one from the folder of this file, such as \"" + usualCA + "\""
		}
		c.CA = s.value
	case "security revoked":
		for _, serial := range strings.Fields(strings.NewReplacer(",", " ", ":", "").Replace(s.value)) {
			c.revoked = append(c.revoked, strings.ToLower(strings.TrimLeft(serial, "0")))
		}
	case "server max_message":
		c.MaxMessage, err = parseSize(s.value)
		if err == nil && (c.MaxMessage < messageMin || c.MaxMessage > messageMax) {
			return "is not a size from 4KiB to 1GiB"
		}
	case "nodes":
		count, err := parseCount(s.value)
		if err != nil || count < 1 || count > nodesMax {
			return "is not a number of nodes: write 1 to 256"
		}
		c.Nodes, c.SnapshotAddresses = make([]string, count), make([]string, count)
	}
	if err != nil {
		return err.Error()
	}
	if s.value == "" && strings.HasSuffix(s.name, "address") {
		return "is no address: write HOST:PORT, or [IPv6]:PORT"
	}
	return ""
}

var (
	gridName = regexp.MustCompile(`^[A-Za-z0-9_-][A-Za-z0-9._-]{0,63}$`)
	hostName = regexp.MustCompile(`^([a-z0-9_]([a-z0-9_-]{0,61}[a-z0-9_])?\.)*[a-z0-9_]([a-z0-9_-]{0,61}[a-z0-9_])?$`)
	numeric  = regexp.MustCompile(`(^|\.)[0-9]+$`)
	sizeForm = regexp.MustCompile(`^(0[xX][0-9a-fA-F]+|[0-9]+(?:\.[0-9]+)?)((?:[ \t]*[a-zA-Z]+)?)$`)
)

// check returns what is wrong, and with which setting. It puts addresses into their usual form, and defaults into place.
func (c *Config) check() (name, wrong string) {
	count := len(c.Nodes) + len(c.AddedNodes)
	switch {
	case !gridName.MatchString(c.Grid):
		return "grid", fmt.Sprintf("grid = %q is no name for a grid: write 1 to 64 of A-Z a-z 0-9 . _ -, without a dot in front", c.Grid)
	case len(c.Nodes) < 1 || count > nodesMax:
		return "nodes", fmt.Sprintf("nodes = %d: a grid has 1 to %d nodes", len(c.Nodes), nodesMax)
	case c.SegmentSize == 0 || c.SegmentSize%pageBytes != 0:
		return "segment_size", fmt.Sprintf("segment_size = %d is not a multiple of %d bytes, such as \"64MiB\"", c.SegmentSize, pageBytes)
	case c.SegmentSize > gridMax/uint64(count):
		return "segment_size", fmt.Sprintf("segment_size = %d on %d nodes is more than 2^63-1 bytes together", c.SegmentSize, count)
	case c.MaxMessage != 0 && c.MaxMessage < messageMin:
		return "server max_message", fmt.Sprintf("max_message = %d is too small: write at least %d", c.MaxMessage, messageMin)
	}
	if c.Client == "" {
		c.Client = clientPrefix + filepath.Base(os.Args[0])
	}
	if c.Client = strings.ToValidUTF8(c.Client, "?"); len(c.Client) > clientBytes {
		c.Client = strings.ToValidUTF8(c.Client[:clientBytes], "")
	}
	if c.MaxMessage == 0 {
		c.MaxMessage = messageMost
	}
	if c.MaxMessage > c.SegmentSize {
		c.MaxMessage = c.SegmentSize
	}
	return c.checkAddresses()
}

// checkAddresses is the part of check that validates and normalizes the nodes' addresses.
func (c *Config) checkAddresses() (name, wrong string) {
	type field struct {
		name    string
		address *string
	}
	var all []field
	for key, list := range [][]string{c.Nodes, c.SnapshotAddresses, c.SecondAddresses, c.SecondSnapshotAddresses} {
		for i := range list {
			all = append(all, field{fmt.Sprintf("node %d %s", i, nodeKeys[key]), &list[i]})
		}
	}
	for i := range c.AddedNodes {
		for key, address := range c.AddedNodes[i].fields() {
			all = append(all, field{fmt.Sprintf("added_node %d %s", len(c.Nodes)+i, nodeKeys[key]), address})
		}
	}
	names := map[string]string{}
	for _, f := range all {
		if *f.address == "" && !strings.HasSuffix(f.name, " address") {
			continue
		}
		usual, wrong := parseAddress(*f.address)
		if wrong != "" {
			return f.name, fmt.Sprintf("%s = %q %s", f.name, *f.address, wrong)
		}
		if names[usual] != "" {
			return f.name, fmt.Sprintf("%s = %s is already %s: give each a host or a port of its own", f.name, usual, names[usual])
		}
		names[usual], *f.address = f.name, usual
	}
	return "", ""
}

const malformedHost = "has a malformed host: write it as in node1.example:7100, 192.0.2.1:7100 or [2001:db8::1]:7100"

// formatIPv6 writes it as inet_ntop(3) does: the last four bytes like those of IPv4, where only zeros are before them.
func formatIPv6(ip netip.Addr) string {
	b := ip.As16()
	if bytes.Count(b[:12], []byte{0}) == 12 && (b[12] != 0 || b[13] != 0) {
		zone := ip.Zone()
		if zone != "" {
			zone = "%" + zone
		}
		return "::" + netip.AddrFrom4([4]byte{b[12], b[13], b[14], b[15]}).String() + zone
	}
	return ip.String()
}

// parseAddress returns "host:port" in its usual form: names in small letters, IPv6 addresses as short as they can be.
func parseAddress(text string) (usual, wrong string) {
	host, port, err := net.SplitHostPort(text)
	number, portErr := strconv.ParseUint(port, 10, 16)
	if err != nil || portErr != nil || number == 0 || host == "" {
		return "", "is no address: write HOST:PORT, or [IPv6]:PORT"
	}
	if strings.IndexFunc(text, func(r rune) bool { return r > unicode.MaxASCII }) >= 0 {
		return "", malformedHost
	}
	if strings.HasPrefix(text, "[") {
		ip, err := netip.ParseAddr(host)
		if zone := ip.Zone(); err != nil || !ip.Is6() || len(zone) > 62 || strings.ContainsAny(zone, " \t/[]") {
			return "", malformedHost
		}
		host = formatIPv6(ip)
	} else {
		host = strings.ToLower(strings.TrimSuffix(host, "."))
		ip, err := netip.ParseAddr(host)
		if err != nil && (len(host) > 253 || !hostName.MatchString(host) || numeric.MatchString(host)) || err == nil && !ip.Is4() {
			return "", malformedHost
		}
	}
	if ip, err := netip.ParseAddr(host); err == nil && ip.WithZone("").IsUnspecified() {
		return "", "names no machine: write the address at which the others reach this node"
	}
	return net.JoinHostPort(host, strconv.FormatUint(number, 10)), ""
}

var units = map[string]uint64{
	"": 1, "b": 1, "k": 1 << 10, "kib": 1 << 10, "m": 1 << 20, "mib": 1 << 20, "g": 1 << 30, "gib": 1 << 30, "t": 1 << 40, "tib": 1 << 40,
	"p": 1 << 50, "pib": 1 << 50, "e": 1 << 60, "eib": 1 << 60, "kb": 1e3, "mb": 1e6, "gb": 1e9, "tb": 1e12, "pb": 1e15, "eb": 1e18,
}

func unitOf(form []string) string { return strings.ToLower(strings.Trim(form[2], " \t")) }

func parseSize(text string) (uint64, error) {
	form := sizeForm.FindStringSubmatch(text)
	if form == nil || units[unitOf(form)] == 0 {
		return 0, errors.New("is not a size: write bytes as 4096 or 0x1000, or with a unit: 64KiB, 1.5GiB")
	}
	size, _ := new(big.Rat).SetString(form[1])
	size.Mul(size, new(big.Rat).SetUint64(units[unitOf(form)]))
	if !size.IsInt() || !size.Num().IsUint64() {
		return 0, errors.New("is not a whole number of bytes below 2^64")
	}
	return size.Num().Uint64(), nil
}

func parseCount(text string) (uint64, error) {
	if len(text) > 2 && strings.EqualFold(text[:2], "0x") {
		return strconv.ParseUint(text[2:], 16, 64)
	}
	if len(text) > 1 && text[0] == '+' && text[1] != '+' {
		text = text[1:]
	}
	return strconv.ParseUint(text, 10, 64)
}
