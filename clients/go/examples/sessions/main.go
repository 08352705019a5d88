// SPDX-License-Identifier: Apache-2.0

// A web service that stores its sessions in the grid. Start it on several ports: all processes share the sessions, and any of them may be killed.
//
//	go run ./sessions PORT
package main

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"fmt"
	"log"
	"net/http"
	"os"
	"time"

	mcomp "mcomp.internal/mcomp.git/clients/go"
)

const lifetime = 30 * time.Minute

// visit counts a visit. It assigns a new id if the visitor is new or the session has expired.
func visit(r *http.Request, sessions *mcomp.Dict) (id string, visits int64, err error) {
	known := false
	if cookie, missing := r.Cookie("session"); missing == nil && len(cookie.Value) == 32 {
		id = cookie.Value
		if known, err = sessions.Renew(r.Context(), id, lifetime, nil); err != nil {
			return "", 0, err
		}
	}
	if !known {
		random := make([]byte, 16)
		rand.Read(random)
		id = hex.EncodeToString(random)
	}
	visits, err = sessions.Add(r.Context(), id, 1, mcomp.Expire(lifetime))
	return id, visits, err
}

func main() {
	grid, err := mcomp.Open(context.Background(), "")
	if err != nil {
		log.Fatal(err)
	}
	sessions := grid.Dict("sessions") // maps a session id to its number of visits
	log.Fatal(http.ListenAndServe("127.0.0.1:"+os.Args[1], http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		id, visits, err := visit(r, sessions)
		if err != nil {
			log.Print(err)
			http.Error(w, "try again later", http.StatusServiceUnavailable)
			return
		}
		http.SetCookie(w, &http.Cookie{Name: "session", Value: id, HttpOnly: true, SameSite: http.SameSiteLaxMode})
		fmt.Fprintf(w, "visit %d\n", visits)
	})))
}
