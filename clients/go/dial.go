// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"context"
	"net"
	"time"
)

// nextAddressDelay is how long one address of a name is tried alone, as in RFC 8305.
const nextAddressDelay = 250 * time.Millisecond

// resolveAddress returns the "ip:port" addresses of a "host:port".
func resolveAddress(ctx context.Context, address string) (found []string, err error) {
	host, port, _ := net.SplitHostPort(address)
	ips, err := net.DefaultResolver.LookupIPAddr(ctx, host) // unlike LookupHost, this returns as soon as ctx is done
	for _, ip := range ips {
		found = append(found, net.JoinHostPort(ip.String(), port))
	}
	return found, err
}

// dialName is like dialAny for the addresses of a "host:port".
func dialName(ctx context.Context, address string, failures int) (net.Conn, error) {
	found, err := resolveAddress(ctx, address)
	if err != nil {
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: err}
	}
	return dialAny(ctx, found, failures)
}

// dialAny connects to the first address that accepts. A net.Dialer would spend at least 2 s on each. Every failed attempt moves the start to the next
// address, because a frozen process also accepts connections.
func dialAny(ctx context.Context, addresses []string, failures int) (socket net.Conn, err error) {
	type result struct {
		socket net.Conn
		err    error
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	results := make(chan result)
	for started, ended := 0, 0; ended < started || socket == nil && started < len(addresses); {
		var fallback <-chan time.Time
		if socket == nil && started < len(addresses) {
			go func(address string) {
				dialer := net.Dialer{Control: setOptions}
				socket, err := dialer.DialContext(ctx, "tcp", address)
				results <- result{socket, err}
			}(addresses[(failures+started)%len(addresses)])
			started++
			fallback = time.After(nextAddressDelay)
		}
		select {
		case <-fallback:
		case r := <-results:
			ended++
			switch {
			case r.err == nil && socket == nil:
				socket, err = r.socket, nil
				cancel()
			case r.err == nil:
				r.socket.Close()
			case socket == nil && err == nil:
				err = r.err
			}
		}
	}
	return socket, err
}
