// SPDX-License-Identifier: Apache-2.0

package mcomp

// Warnings about arguments that compile, but are probably mistakes. They are not errors, because a program may work in spite of them.

import (
	"bytes"
	"fmt"
	"reflect"
	"time"
)

// warnOnce warns unless this Grid has already warned about the subject.
func (g *Grid) warnOnce(subject, format string, arguments ...any) {
	if _, repeated := g.warned.LoadOrStore(subject, true); !repeated {
		g.warn(subject + " " + fmt.Sprintf(format, arguments...))
	}
}

// checkUnit warns about a duration that looks like a bare number of seconds or milliseconds. Above 1 ms, only whole hours can be recognized.
func (g *Grid) checkUnit(subject string, d time.Duration) {
	if d > 0 && (d < time.Millisecond || d < time.Second && d%3600 == 0 && d%time.Millisecond != 0) {
		g.warnOnce(subject, "is only %v, because a time.Duration counts nanoseconds: give it a unit, as in %d*time.Second", d, int64(d))
	}
}

// checkStructureName warns about a structure without a name, which usually comes from a missing setting.
func (g *Grid) checkStructureName(kind, name string) {
	if name == "" {
		g.warnOnce("the name of a "+kind, "is empty, so all programs that omit it share one %s: give it a name", kind)
	}
}

// checkStoredFields warns if a struct within the value has data, but its JSON text has none of it.
func (g *Grid) checkStoredFields(value any, text []byte) {
	if !bytes.Contains(text, []byte("{}")) {
		return
	}
	walk := valueWalk{onOpaque: func(t reflect.Type) {
		g.warnOnce(t.String(), "has no exported fields, and is stored as {}: export them, convert the value, or give it a MarshalJSON method. "+
			"If only its pointer has that method, pass a pointer")
	}}
	_ = walk.check(reflect.ValueOf(value), 0)
}

// checkPlacement warns about fields of a NewRegion that have no effect by themselves.
func (g *Grid) checkPlacement(spec *NewRegion) {
	if spec.Node != 0 && !spec.OnNode {
		g.warnOnce("NewRegion.Node", "is ignored: also set OnNode")
	}
	if spec.At != 0 && !spec.InPlace {
		g.warnOnce("NewRegion.At", "is ignored: also set InPlace")
	}
}
