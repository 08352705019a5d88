// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"context"
	"errors"
	"io/fs"
	"net"
	"os"
	"time"
)

const (
	defaultAddress      = "127.0.0.1:7100" // where "mcomp dev" starts a grid
	defaultProbeTimeout = 2 * time.Second
	defaultGridRemedy   = "start a local grid with 'mcomp dev', or name another in MCOMP_URL or MCOMP_CONFIG"
)

// isConfigAbsent reports whether $MCOMP_URL and $MCOMP_CONFIG are unset or empty, and neither default file exists. A dangling symbolic link, or a file in an
// inaccessible directory, counts as existing.
func isConfigAbsent() bool {
	isMissing := func(path string) bool {
		_, err := os.Lstat(path)
		return errors.Is(err, fs.ErrNotExist)
	}
	return os.Getenv("MCOMP_URL") == "" && os.Getenv("MCOMP_CONFIG") == "" && isMissing("mcomp.cfg") && isMissing("/etc/mcomp/mcomp.cfg")
}

// openDefaultGrid opens the grid at defaultAddress. If nothing listens there, it fails at once, with the same status as for a missing mcomp.cfg. Connect alone
// would retry until its deadline.
func openDefaultGrid(ctx context.Context) (*Grid, error) {
	dialer := net.Dialer{Timeout: defaultProbeTimeout}
	probe, err := dialer.DialContext(ctx, "tcp", defaultAddress)
	if err == nil {
		_ = probe.Close() // nothing was written
	} else if ctx.Err() == nil {
		return nil, &Error{Op: "config", Status: NotFound, Node: -1, Err: fs.ErrNotExist,
			Text: "no configuration (looked at $MCOMP_URL, $MCOMP_CONFIG, ./mcomp.cfg and /etc/mcomp/mcomp.cfg), and nothing answers at " +
				defaultAddress + ": " + defaultGridRemedy}
	}
	grid, err := Connect(ctx, defaultAddress)
	if failure, ok := errors.AsType[*Error](err); ok {
		failure.Text += "; this address is the default without a configuration: " + defaultGridRemedy
	}
	return grid, err
}
