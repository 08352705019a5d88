module mcomp.internal/mcomp.git/test/bench/clients/go

go 1.27

require (
	github.com/redis/go-redis/v9 v9.24.1
	mcomp.internal/mcomp.git/clients/go v0.1.0
)

require (
	github.com/cespare/xxhash/v2 v2.3.0 // indirect
	github.com/klauspost/compress v1.21.1 // indirect
	go.uber.org/atomic v1.12.0 // indirect
	golang.org/x/sys v0.51.0 // indirect
	google.golang.org/protobuf v1.36.12 // indirect
)

replace mcomp.internal/mcomp.git/clients/go => ../../../../clients/go
