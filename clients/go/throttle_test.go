// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"testing"
	"testing/synctest"
)

// A throttleDriver applies the events of throttle.json. It must run in a synctest bubble.
type throttleDriver struct {
	t       *testing.T
	table   windowTable
	tickets []*throttleTicket
}

// holders returns the numbers of the transactions that have a slot, after -1.
func (d *throttleDriver) holders() []int {
	numbers := []int{-1}
	for number, ticket := range d.tickets {
		if ticket.window != nil {
			numbers = append(numbers, number)
		}
	}
	return numbers
}

func (d *throttleDriver) apply(event string) {
	holders := d.holders()
	switch event {
	case "start":
		ticket := &throttleTicket{table: &d.table}
		d.tickets = append(d.tickets, ticket)
		go ticket.enter(d.t.Context(), &waitLimit{})
	case "conflict":
		if ticket := d.tickets[holders[len(holders)-1]]; ticket.recordConflict() {
			go ticket.enter(d.t.Context(), &waitLimit{})
		}
	default:
		d.tickets[holders[1]].leave(event == "succeed")
	}
	synctest.Wait()
}

func TestThrottleVectors(t *testing.T) {
	for _, c := range load[struct {
		Name  string
		Steps []struct {
			Event                string
			Times, Holders, Last int
		}
	}](t, "throttle.json") {
		synctest.Test(t, func(t *testing.T) {
			driver := throttleDriver{t: t}
			for i, step := range c.Steps {
				for range step.Times {
					driver.apply(step.Event)
				}
				holders := driver.holders()
				if count := len(holders) - 1; count != step.Holders || holders[count] != step.Last {
					t.Fatalf("%s, step %d: %d holders up to %d, instead of %d up to %d", c.Name, i, count, holders[count], step.Holders, step.Last)
				}
			}
		})
	}
}
