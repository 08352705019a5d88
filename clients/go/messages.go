// SPDX-License-Identifier: Apache-2.0

package mcomp

import "google.golang.org/protobuf/reflect/protoregistry"

// Private registries for the messages in *.pb.go. The global registries may hold the application's own messages with the same names.
var (
	ownFiles = new(protoregistry.Files)
	ownTypes = new(protoregistry.Types)
)
