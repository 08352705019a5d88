// SPDX-License-Identifier: Apache-2.0

// Package examples contains example programs for the client, which also run as tests.
package examples

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"log"
	"os"
	"testing"
	"time"

	mcomp "mcomp.internal/mcomp.git/clients/go"
)

func TestMain(m *testing.M) {
	if os.Getenv("MCOMP_EXAMPLES") == "" {
		os.Exit(0) // the examples need their own grid, which the client's TestExamples provides
	}
	os.Exit(m.Run())
}

func Example() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	grid, err := mcomp.Open(ctx, "") // $MCOMP_URL, $MCOMP_CONFIG, ./mcomp.cfg or /etc/mcomp/mcomp.cfg
	if err != nil {
		log.Fatal(err)
	}
	defer grid.Close()

	page, err := grid.CreateRegion(ctx, mcomp.NewRegion{Name: "page", Length: 4096, OrOpen: true})
	if err != nil {
		log.Fatal(err)
	}
	if err = page.Write(ctx, 0, []byte("hello")); err != nil {
		log.Fatal(err)
	}
	text := make([]byte, 5)
	if err = page.Read(ctx, 0, text); err != nil {
		log.Fatal(err)
	}
	before, err := page.FetchAdd(ctx, 8, 1)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Printf("%s, visitor %d\n", text, before+1)
	// Output: hello, visitor 1
}

// Transfer money between two accounts if the balance is sufficient.
func ExampleRegion_Transact() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	grid, err := mcomp.Open(ctx, "")
	if err != nil {
		log.Fatal(err)
	}
	defer grid.Close()
	accounts, err := grid.CreateRegion(ctx, mcomp.NewRegion{Name: "accounts", Length: 4096, OrOpen: true})
	if err != nil {
		log.Fatal(err)
	}
	from, to := uint64(64), uint64(128) // offsets
	if _, err = accounts.FetchAdd(ctx, from, 100); err != nil {
		log.Fatal(err)
	}

	balance := make([]byte, 8)
	if err = accounts.Read(ctx, from, balance); err != nil {
		log.Fatal(err)
	}
	amount := uint64(40)
	for binary.LittleEndian.Uint64(balance) >= amount {
		err = accounts.Transact(ctx, mcomp.Compare(from, balance), mcomp.Add(from, -amount, nil), mcomp.Add(to, amount, nil))
		var changed *mcomp.CompareError
		if !errors.As(err, &changed) {
			break
		}
		balance = changed.Failed[0].Found // another client changed the balance
	}
	left, _ := accounts.FetchAdd(ctx, from, 0)
	fmt.Println(err, left)
	// Output: <nil> 60
}

// Of all programs running this code, only one does the work. If it dies, another takes over.
func ExampleGrid_Lock() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	grid, err := mcomp.Open(ctx, "")
	if err != nil {
		log.Fatal(err)
	}
	defer grid.Close()

	lock, err := grid.Lock(ctx, "billing", nil)
	if err != nil {
		log.Fatal(err)
	}
	defer lock.Release()
	billed, err := grid.CreateRegion(ctx, mcomp.NewRegion{Name: "billed", Length: 8, OrOpen: true})
	if err != nil {
		log.Fatal(err)
	}
	err = grid.Transact(ctx, lock.Fence(), mcomp.Add(billed.Address, 1, nil)) // changes nothing if the lock is lost
	fmt.Println(err, lock.Held())
	// Output: <nil> true
}

// A region can be used wherever a random-access file is expected.
func ExampleRegion_Section() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	grid, err := mcomp.Open(ctx, "")
	if err != nil {
		log.Fatal(err)
	}
	defer grid.Close()

	text, err := grid.CreateRegion(ctx, mcomp.NewRegion{Name: "text", Length: 14, OrOpen: true})
	if err != nil {
		log.Fatal(err)
	}
	section := text.Section(ctx)
	if _, err = section.WriteAt([]byte("Hello, world!\n"), 0); err != nil {
		log.Fatal(err)
	}
	io.Copy(os.Stdout, io.NewSectionReader(section, 7, section.Size()))
	// Output: world!
}

// A worker processes the jobs that other programs have added to a queue.
func ExampleQueue_Work() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	grid, err := mcomp.Open(ctx, "")
	if err != nil {
		log.Fatal(err)
	}
	defer grid.Close()

	type mail struct{ To string }
	mails := grid.Jobs("mails", nil)
	if _, err = mails.Put(ctx, mail{"ana"}); err != nil {
		log.Fatal(err)
	}
	err = mails.Work(ctx, func(ctx context.Context, job *mcomp.Job) error {
		var m mail
		if err := job.Decode(&m); err != nil {
			return err // the job is retried later
		}
		fmt.Println("mail to", m.To)
		cancel() // otherwise Work waits for the next job
		return nil
	})
	fmt.Println(errors.Is(err, context.Canceled))
	// Output:
	// mail to ana
	// true
}

// Find out what a failed call has changed.
func ExampleError() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	grid, err := mcomp.Open(ctx, "")
	if err != nil {
		log.Fatal(err)
	}
	defer grid.Close()

	err = grid.Write(ctx, grid.Size()-1, []byte("too long"))
	var failure *mcomp.Error
	if errors.As(err, &failure) && failure.Unchanged() {
		fmt.Println(failure.Status, failure.Spans)
	}
	fmt.Println(errors.Is(err, mcomp.OutOfRange))
	// Output:
	// OUT_OF_RANGE [8 bytes at 0x5fffff: not done]
	// true
}

// Read the contents of the grid from a snapshot.
func ExampleOpenSnapshot() {
	snapshot, err := mcomp.OpenSnapshot("../../../test/compat/golden/snapshot-v1.mcsnap")
	if err != nil {
		log.Fatal(err)
	}
	defer snapshot.Close()
	if err = snapshot.Verify(); err != nil {
		log.Fatal(err)
	}
	first := make([]byte, 1)
	if _, err = snapshot.ReadAt(first, 548864); err != nil {
		log.Fatal(err)
	}
	fmt.Println(snapshot.Header().Nodes, snapshot.Size(), first)
	// Output: 3 823296 [1]
}
