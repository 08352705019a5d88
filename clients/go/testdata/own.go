// SPDX-License-Identifier: Apache-2.0

// Command own registers messages with the same names as the client's. As in generated code, a duplicate registration panics.
package main

import (
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/descriptorpb"

	mcomp "mcomp.internal/mcomp.git/clients/go"
)

var _ = mcomp.Open

func main() {
	for name, scope := range map[string]string{"mcomp": "mcomp.v1", "snapshot": "mcomp.snapshot.v1", "mcomp/mcomp": "x", "mcomp/snapshot": "y"} {
		file := &descriptorpb.FileDescriptorProto{Name: proto.String(name + ".proto"), Package: proto.String(scope)}
		for _, message := range []string{"Request", "Response", "StatusResult", "Header"} {
			file.MessageType = append(file.MessageType, &descriptorpb.DescriptorProto{Name: proto.String(message)})
		}
		created, err := protodesc.NewFile(file, nil)
		if err == nil {
			err = protoregistry.GlobalFiles.RegisterFile(created)
		}
		if err != nil {
			panic(err)
		}
	}
}
