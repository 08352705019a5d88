// SPDX-License-Identifier: Apache-2.0

package examples

import (
	"context"
	"fmt"
	"log"
	"time"

	mcomp "mcomp.internal/mcomp.git/clients/go"
)

// Wait for another client to set a flag.
func ExampleRegion_Watch() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	grid, err := mcomp.Open(ctx, "")
	if err != nil {
		log.Fatal(err)
	}
	defer grid.Close()

	flag, err := grid.CreateRegion(ctx, mcomp.NewRegion{Name: "flag", Length: 1, OrOpen: true})
	if err != nil {
		log.Fatal(err)
	}
	for change, err := range flag.Watch(ctx, 0, 1) {
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println(change.Kind, change.After)
		if change.Kind == mcomp.ChangeBytes {
			break
		}
		if err = flag.Write(ctx, 0, []byte{1}); err != nil { // in this example, we set it ourselves
			log.Fatal(err)
		}
	}
	// Output:
	// begin [0]
	// bytes [1]
}
