// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"context"
	"fmt"
	"net/url"
	"os"
	"regexp"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"
)

const urlTimeoutMax = 24 * time.Hour // maximum timeout in a connection string

// urlFiles holds the certificate files named in a connection string. They take precedence over the environment.
type urlFiles struct {
	isURL         bool
	ca, cert, key string
}

// urlOptions lists the connection string options and their maximum lengths. A length of 0 denotes a duration.
var urlOptions = []struct {
	name  string
	bytes int
}{{"timeout", 0}, {"connect_timeout", 0}, {"client_name", clientBytes}, {"ca", pathBytes}, {"cert", pathBytes}, {"key", pathBytes}}

var (
	urlStart  = regexp.MustCompile(`^[^/]*://`)
	urlScheme = regexp.MustCompile(`(?i)mcomp://`)
	urlOption = regexp.MustCompile(`^([A-Za-z0-9_-]{1,32})=(.+)$`)
	urlForm   = regexp.MustCompile(`^([0-9]+)(ms|s|min|h)$`)
	urlUnits  = map[string]time.Duration{"ms": time.Millisecond, "s": time.Second, "min": time.Minute, "h": time.Hour}
)

// isURL reports whether the text is meant as a connection string, valid or not, rather than a path.
func isURL(text string) bool { return urlStart.MatchString(text) }

// trimURL removes the white space around a text, and one pair of quotes, which docker run --env-file keeps.
func trimURL(text string) string {
	text = strings.Trim(text, " \t\r\n")
	if len(text) >= 2 && (text[0] == '"' || text[0] == '\'') && text[len(text)-1] == text[0] {
		return text[1 : len(text)-1]
	}
	return text
}

// trimTrailing removes the suffix `last`, unless it is the entire text.
func trimTrailing(text, last string) string {
	if text == last {
		return text
	}
	return strings.TrimSuffix(text, last)
}

// loadConfig returns the configuration for Open, from a connection string, $MCOMP_URL or a file.
func loadConfig(path string) (*Config, error) {
	if variable := os.Getenv("MCOMP_URL"); path == "" && variable != "" {
		return parseURL(variable, "MCOMP_URL")
	}
	if isURL(path) {
		return parseURL(path, "connection string")
	}
	return ReadConfig(path)
}

// parseURL parses a connection string. Errors never quote it, since it may contain a password by mistake. name identifies its source in errors.
func parseURL(text, name string) (*Config, error) {
	c := new(Config)
	if problem := c.applyURL(text); problem != "" {
		return nil, failf(InvalidArgument, "%s: %s", name, problem).of("config", nil, nil)
	}
	if c.CA = c.files.ca; c.CA == "" {
		c.CA = os.Getenv("MCOMP_CA")
	}
	return c, nil
}

// applyURL fills in the configuration from a connection string. It returns a description of the problem, or "".
func (c *Config) applyURL(text string) (problem string) {
	text = trimURL(text)
	scheme := urlScheme.FindStringIndex(text)
	if scheme == nil {
		return "write mcomp://HOST:PORT"
	}
	if scheme[0] > 0 {
		return "remove the text before mcomp://, such as a quote, a space or an invisible character"
	}
	text = text[scheme[1]:]
	if problem := checkURL(text); problem != "" {
		return problem
	}
	front, options, _ := strings.Cut(text, "?")
	addresses, grid, _ := strings.Cut(front, "/")
	if c.Nodes, problem = urlAddresses(unescape(addresses)); problem != "" {
		return problem
	}
	if c.Grid = unescape(trimTrailing(grid, "/")); c.Grid != "" && !gridName.MatchString(c.Grid) {
		return "the part after / is not the name of a grid: write 1 to 64 of A-Z a-z 0-9 . _ -, without a dot in front"
	}
	c.files.isURL = true
	if options == "" {
		return ""
	}
	given := map[string]bool{}
	for i, option := range strings.Split(trimTrailing(options, "&"), "&") {
		form := urlOption.FindStringSubmatch(option)
		if form == nil {
			return fmt.Sprintf("option %d is not NAME=VALUE", i+1)
		}
		if problem := c.setURL(form[1], unescape(form[2]), given); problem != "" {
			return problem
		}
		given[form[1]] = true
	}
	switch {
	case given["cert"] != given["key"]:
		return "cert and key belong together: give both"
	case given["cert"] && !given["ca"]:
		return "cert and key need ca, the file with the certificate of the grid's authority"
	}
	return ""
}

// checkURL validates the characters of a connection string. It returns a description of the problem, or "".
func checkURL(text string) (problem string) {
	if strings.Contains(text, "@") {
		return "it has a user or a password: mcomp uses certificates, whose files are named in ca, cert and key. In the name of a file, write @ as %40"
	}
	if strings.IndexFunc(text, func(r rune) bool { return r <= ' ' || r > '~' || r == '#' }) >= 0 {
		return "write spaces, # and characters outside ASCII as percent-encoded UTF-8, such as %20"
	}
	plain, err := url.PathUnescape(text)
	if err != nil {
		return "a % without two hexadecimal digits after it: write % itself as %25"
	}
	if !utf8.ValidString(plain) || strings.IndexFunc(plain, func(r rune) bool { return r < ' ' || r >= 0x7f && r < 0xa0 }) >= 0 {
		return "its percent-encoded bytes are not text: write UTF-8 without control characters"
	}
	return ""
}

// unescape decodes percent escapes in a text that checkURL has accepted.
func unescape(text string) string {
	plain, _ := url.PathUnescape(text)
	return plain
}

func urlAddresses(text string) (addresses []string, problem string) {
	first := map[string]int{}
	for i, one := range strings.Split(text, ",") {
		if i == nodesMax {
			return nil, fmt.Sprintf("it has more than %d addresses", nodesMax)
		}
		usual, problem := parseAddress(one)
		if problem != "" {
			return nil, fmt.Sprintf("address %d is not valid: write HOST:PORT, or [IPv6]:PORT", i+1)
		}
		if first[usual] > 0 {
			return nil, fmt.Sprintf("address %d is the same as address %d", i+1, first[usual])
		}
		first[usual] = i + 1
		addresses = append(addresses, usual)
	}
	return addresses, ""
}

func (c *Config) setURL(name, value string, given map[string]bool) (problem string) {
	most := -1
	for _, option := range urlOptions {
		if option.name == name {
			most = option.bytes
		}
	}
	switch {
	case most < 0:
		return fmt.Sprintf("unknown option %q: %s", name, suggestOption(name))
	case given[name]:
		return name + " is given twice"
	case most > 0 && len(value) > most:
		return fmt.Sprintf("%s is longer than %d bytes", name, most)
	}
	texts := map[string]*string{"client_name": &c.Client, "ca": &c.files.ca, "cert": &c.files.cert, "key": &c.files.key}
	if text := texts[name]; text != nil {
		*text = value
		return ""
	}
	form := urlForm.FindStringSubmatch(value)
	if form != nil {
		number, err := strconv.ParseUint(form[1], 10, 64)
		if unit := urlUnits[form[2]]; err == nil && number > 0 && number <= uint64(urlTimeoutMax/unit) {
			*map[string]*time.Duration{"timeout": &c.Timeout, "connect_timeout": &c.ConnectTimeout}[name] = time.Duration(number) * unit
			return ""
		}
	}
	return name + " is not a time from 1ms to 24h: write it as in 500ms, 10s or 2min"
}

// suggestOption returns a hint for an unknown option: the closest valid name, or else the list of options.
func suggestOption(name string) string {
	nearest, least := "", max((len(name)+2)/3+1, 2)
	for _, option := range urlOptions {
		if edits := editDistance(name, option.name); edits < least {
			nearest, least = option.name, edits
		}
	}
	if nearest == "" {
		return "write timeout, connect_timeout, client_name, ca, cert or key"
	}
	return "did you mean " + nearest + "?"
}

// ---- timeouts ----

// connectTimeout returns the timeout for one connection attempt, including the handshake.
func (g *Grid) connectTimeout() time.Duration {
	if g.config.ConnectTimeout > 0 {
		return g.config.ConnectTimeout
	}
	return connectUsual
}

// withoutLimit lists the calls exempt from Config.Timeout, because they wait for other clients or transfer files.
var withoutLimit = map[string]bool{"lock": true, "job_take": true, "take_snapshot": true, "fetch_snapshot": true, "restore_snapshot": true}

// withTimeout applies Config.Timeout to an internal request, which does not pass through the hooks.
func (g *Grid) withTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	if _, limited := ctx.Deadline(); limited || g.config.Timeout <= 0 {
		return ctx, func() {}
	}
	return context.WithTimeout(ctx, g.config.Timeout)
}

// timeoutHook returns the Hook that enforces Config.Timeout.
func timeoutHook(timeout time.Duration) Hook {
	return Hook{Call: func(ctx context.Context, call Call, next func(context.Context) error) error {
		if _, limited := ctx.Deadline(); limited || withoutLimit[call.Op] {
			return next(ctx)
		}
		ctx, cancel := context.WithTimeout(ctx, timeout+call.wait)
		defer cancel()
		return next(ctx)
	}}
}
