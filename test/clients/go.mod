module mcomp.internal/mcomp.git/test/clients

go 1.27

require mcomp.internal/mcomp.git/clients/go v0.1.0

require (
	github.com/klauspost/compress v1.21.1 // indirect
	google.golang.org/protobuf v1.36.12 // indirect
)

replace mcomp.internal/mcomp.git/clients/go => ../../clients/go
