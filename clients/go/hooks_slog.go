// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"context"
	"log/slog"
	"time"
)

// LogHook returns a Hook that logs successful calls and new connections at level Debug, failed calls at Info, and lost or failed connections and the nodes'
// warnings at Warn.
func LogHook(logger *slog.Logger) Hook {
	return Hook{
		Call: func(ctx context.Context, call Call, next func(context.Context) error) error {
			begin := time.Now()
			err := next(ctx)
			level := slog.LevelDebug
			if err != nil {
				level = slog.LevelInfo
			}
			if !logger.Enabled(ctx, level) {
				return err
			}
			elapsed := time.Since(begin)
			attributes := []slog.Attr{slog.String("grid", call.Grid), slog.String("op", call.Op), slog.Duration("duration", elapsed)}
			if call.Node >= 0 {
				attributes = append(attributes, slog.Int("node", call.Node))
			}
			if len(call.Ranges) > 0 {
				attributes = append(attributes, slog.Uint64("address", call.Ranges[0].Address), slog.Uint64("bytes", call.bytes()))
			}
			if err != nil {
				attributes = append(attributes, slog.Any("error", err))
			}
			logger.LogAttrs(ctx, level, "mcomp call", attributes...)
			return err
		},
		Connected: func(node int, address string) {
			logger.Debug("mcomp connected", "node", node, "address", address)
		},
		Disconnected: func(node int, address string, reason error) {
			logger.Warn("mcomp disconnected", "node", node, "address", address, "error", reason)
		},
		Warning: func(text string) {
			logger.Warn("mcomp warning", "text", text)
		},
	}
}

func (c *Call) bytes() (sum uint64) {
	for _, r := range c.Ranges {
		sum += r.Length
	}
	return sum
}
